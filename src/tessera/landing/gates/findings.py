"""The input and output of the gates: changed files, findings about them, and the saved verdict.

The *gates* are the rules that find what needs a person's approval before a branch is merged, such as a
removed test or a secret. The `Verdict` is saved in the checkpoint of the *landing*, the task that merges the
branch, so that a later attempt need not run the tests again.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from difflib import unified_diff
from enum import StrEnum
from typing import Any, Final, NamedTuple

import msgspec

from tessera.core.redaction import Redactor
from tessera.core.text.safe_text import visible
from tessera.worker import Context

VERDICT_KEY: Final = "gates"
BEHAVIOR_TRAILER: Final = "Behavior-Change"


class Change(NamedTuple):
    """A file's text before and after a change. The text of a missing file is empty."""

    path: str
    before: str
    after: str

    @property
    def lines(self) -> str:
        """The removed and added lines, marked with `-` and `+`."""
        diff = list(unified_diff(self.before.splitlines(), self.after.splitlines(), n=0))
        return "\n".join(line for line in diff[2:] if not line.startswith("@") and line[1:].strip())


class Rule(StrEnum):
    """The kinds of finding."""

    SECRET = "Adds a possible secret"  # noqa: S105
    REMOVED = "Removes tests, or hides them from the test runner"
    SKIPPED = "Skips or disables tests"
    WEAKENED = "Weakens tests or settings that the new code would fail"
    SUPPRESSED = "Suppresses errors"
    CHECK = "Changes what the check runs"
    EXPECTATION = "Changes existing tests after a failed check"
    REWRITTEN = "Changes tests that already fail, so that they pass"
    DEPENDENCIES = "Adds a dependency or cache directory"
    IGNORED = "Adds a link in place of a directory that git ignores"
    SCRATCH = "Adds scratch files"


class Finding(NamedTuple):
    """A change that may land only with a person's approval."""

    rule: Rule
    path: str
    detail: str = ""  # shown after the path
    evidence: str = ""  # an approval does not cover other evidence


def fingerprint(findings: Collection[Finding]) -> str:
    """Return a digest that ties an approval to exactly these findings."""
    return hashlib.sha256(ascii(sorted(findings)).encode()).hexdigest()[:16]


def places(findings: Collection[Finding]) -> list[str]:
    """Return the distinct paths of findings, each with its detail."""
    return sorted({f"{each.path} ({each.detail})" if each.detail else each.path for each in findings})


def describe(findings: Collection[Finding], chars: int, redactor: Redactor) -> str:
    """List findings in about `chars` characters. Each rule gets a line, so that none can hide another."""
    lines = []
    rules = sorted({finding.rule for finding in findings})
    for rule in rules:
        rule_places = places([finding for finding in findings if finding.rule is rule])
        line = visible(redactor.redact(f"{rule}: {', '.join(rule_places)}"))
        chars_per_rule = chars // len(rules)
        lines.append(
            line if len(line) <= chars_per_rule else f"{line[:chars_per_rule]}… ({len(rule_places)} in all)"
        )
    return "\n".join(lines).encode(errors="replace").decode()


class Verdict(msgspec.Struct, frozen=True, omit_defaults=True):
    """What the gates' runs of the check have shown about a branch."""

    inputs: str = ""  # a digest of the branch's files, its edits and the check
    findings: tuple[str, ...] = ()  # the fingerprints of those about edits
    lost: tuple[Finding, ...] = ()  # about tests that no longer run
    behavior: str = ""  # the tests that expect new behavior
    fails_old_tests: bool = False  # the new code does


def verdict_in(saved: Any) -> Verdict:
    """Return the verdict in the merge worker's checkpoint, or an empty one."""
    return msgspec.convert(saved.get(VERDICT_KEY, {}) if isinstance(saved, dict) else {}, Verdict)


def read_verdict(context: Context) -> Verdict:
    """Return the running landing's verdict, or an empty one."""
    return verdict_in(context.store.handover(context.lease.task_id).checkpoint)
