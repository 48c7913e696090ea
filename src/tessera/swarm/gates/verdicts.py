"""The result of running a branch's changed tests, which is kept in its landing's checkpoint."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from tessera.swarm.lifecycle import checkpoint
from tessera.worker import Context

KEY: Final = "gates"
TRAILER: Final = "Behavior-Change"


class Verdict(msgspec.Struct, frozen=True, omit_defaults=True):
    """What the gates' runs of the check have shown about a branch."""

    inputs: str = ""  # a digest of the branch's files, its edits and the check
    findings: tuple[str, ...] = ()  # their fingerprints
    behavior: str = ""  # the tests that expect new behavior
    fails_old_tests: bool = False  # the new code does
    needs_additions: bool = False  # it also fails the edited tests, without what the branch adds to them
    is_failing: bool = False  # the branch fails its own tests, so the runs show nothing
    has_passed: bool = False  # it has passed since then, and must be judged again


def saved_in(saved: Any) -> Verdict:
    """Return the verdict in a landing's checkpoint, or an empty one."""
    return msgspec.convert(saved.get(KEY, {}) if isinstance(saved, dict) else {}, Verdict)


def read(context: Context) -> Verdict:
    """Return the running landing's verdict, or an empty one."""
    return saved_in(context.store.handover(context.lease.task_id).checkpoint)


def reopen(context: Context) -> bool:
    """Note that a branch has passed the check. Return True if it failed earlier, and is still unjudged."""
    if is_failing := read(context).is_failing:
        checkpoint.save(context, KEY, Verdict(has_passed=True))
    return is_failing
