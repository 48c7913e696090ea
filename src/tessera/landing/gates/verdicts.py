"""The result of running a branch's changed tests, which is kept in its landing's checkpoint."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from tessera.landing.gates.findings import Finding
from tessera.worker import Context

VERDICT_KEY: Final = "gates"
BEHAVIOR_TRAILER: Final = "Behavior-Change"


class Verdict(msgspec.Struct, frozen=True, omit_defaults=True):
    """What the gates' runs of the check have shown about a branch."""

    inputs: str = ""  # a digest of the branch's files, its edits and the check
    findings: tuple[str, ...] = ()  # the fingerprints of those about edits
    lost: tuple[Finding, ...] = ()  # about tests that no longer run
    behavior: str = ""  # the tests that expect new behavior
    fails_old_tests: bool = False  # the new code does


def verdict_in(saved: Any) -> Verdict:
    """Return the verdict in a landing's checkpoint, or an empty one."""
    return msgspec.convert(saved.get(VERDICT_KEY, {}) if isinstance(saved, dict) else {}, Verdict)


def read_verdict(context: Context) -> Verdict:
    """Return the running landing's verdict, or an empty one."""
    return verdict_in(context.store.handover(context.lease.task_id).checkpoint)
