"""The gates' input and output: changed files, and findings about them."""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from enum import StrEnum
from typing import NamedTuple

from tessera.core.redaction import Redactor
from tessera.core.safe_text import visible


class Change(NamedTuple):
    """A file's text before and after a change. The text of a missing file is empty."""

    path: str
    before: str
    after: str


class Rule(StrEnum):
    """The kinds of finding."""

    SECRET = "Adds a possible secret"  # noqa: S105
    REMOVED = "Removes tests, or hides them from the test runner"
    SKIPPED = "Skips or disables tests"
    GUTTED = "Removes or bypasses assertions"
    CHECK = "Changes what the check runs"
    EXPECTATION = "Changes existing tests after a failed check"
    DEPENDENCIES = "Adds a dependency or cache directory"
    SCRATCH = "Adds scratch files"


class Finding(NamedTuple):
    """A change that may land only with a person's approval."""

    rule: Rule
    path: str
    detail: str = ""  # shown after the path
    evidence: str = ""  # never shown; an approval does not cover other evidence


def fingerprint(findings: Collection[Finding]) -> str:
    """Return a digest that ties an approval to exactly these findings."""
    return hashlib.sha256(ascii(sorted(findings)).encode()).hexdigest()[:16]


def describe(findings: Collection[Finding], chars: int, redactor: Redactor) -> str:
    """List findings in about `chars` characters. Each rule gets a line, so that none can hide another."""
    lines, rules = [], sorted({finding.rule for finding in findings})
    for rule in rules:
        places = {f"{f.path} ({f.detail})" if f.detail else f.path for f in findings if f.rule is rule}
        line, room = visible(redactor.redact(f"{rule}: {', '.join(sorted(places))}")), chars // len(rules)
        lines.append(line if len(line) <= room else f"{line[:room]}… ({len(places)} in all)")
    return "\n".join(lines).encode(errors="replace").decode()
