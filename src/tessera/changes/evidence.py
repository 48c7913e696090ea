"""What shows that a change works, and the words in which every interface says so.

All of it comes from running code and from git, and no model decides any of it. The merge worker saves each
part in its checkpoint, once for each round. The fields are stored, so do not rename them.

Why: docs/decisions/evidence.md
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import StrEnum
from typing import Any, Final

from msgspec import Struct

from tessera.core.documents import lenient

# The keys in the merge worker's checkpoint, which are the fields of `Evidence`.
TESTS_KEY: Final = "tests"
PROOF_KEY: Final = "proof"
FILES_KEY: Final = "compared"

TRAILER: Final = "Evidence"  # of a landed commit
PROOF_TRAILER: Final = "Proof"
NOT_SHOWN: Final = "No test shows this change"


class Without(StrEnum):
    """What a test that passes with a change does on the old code."""

    FAILS = "fails"
    CANNOT_LOAD = "cannot-load"  # as for a new module, so none of its assertions has run
    PASSES = "passes"
    NOT_RUN = "not-run"

    @property
    def label(self) -> str:
        """What is said about one such test, as in "fails without it"."""
        return _PREDICATES[self][0].partition(",")[0]


class Origin(StrEnum):
    """What a change has done to a test."""

    NEW = "new"
    CHANGED = "changed"
    EXISTING = "existing"  # it fails on the target branch


class Tests(Struct, frozen=True, omit_defaults=True):
    """Tests with the same origin, and the same result on the old code."""

    without: Without
    origin: Origin
    count: int  # 0 if the runner gives no results for single tests, so that only its exit code is known
    names: tuple[str, ...] = ()  # the first of them

    @property
    def subject(self) -> str:
        """A phrase such as "2 new tests"."""
        if not self.count:
            return f"its {self.origin} tests"
        return f"{self.count:,} {self.origin} test{'s' * (self.count != 1)}"


class ProofRun(Struct, frozen=True, omit_defaults=True):
    """The runs of a task's proof command, which has passed with the change. The outputs are redacted."""

    command: str
    fails_without: bool  # False if it was only required to pass
    output_with: str = ""
    output_without: str = ""


class Dropped(Struct, frozen=True, omit_defaults=True):
    """One side of a conflict that its resolution has discarded."""

    text: str  # a sentence that says what was dropped, from which file, and whose work it was
    task_ids: tuple[str, ...] = ()  # of the landed changes that have lost lines; none for its own work


class Compared(Struct, frozen=True, omit_defaults=True):
    """What git shows about a round's files, compared with the last round and the target branch."""

    is_unchanged: bool = False  # the work was sent back, and the agent has changed no file
    dropped: tuple[Dropped, ...] = ()


class Evidence(Struct, frozen=True, omit_defaults=True):
    """What is known about one round's work."""

    tests: tuple[Tests, ...] | None = None  # None until they have run on the old code
    proof: ProofRun | None = None
    compared: Compared = Compared()

    @property
    def is_shown(self) -> bool:
        """True if a test or the proof fails without the change, and passes with it."""
        return bool(self.of(Without.FAILS)) or bool(self.proof and self.proof.fails_without)

    @property
    def line(self) -> str:
        """The outcome on one line, such as "2 new tests fail without it, and pass with it"."""
        sentences = list(self._sentences())
        if not (self.is_shown or self.of(Without.CANNOT_LOAD)):
            sentences.insert(0, NOT_SHOWN)
        return ". ".join(sentence[0].upper() + sentence[1:] for sentence in sentences)

    def of(self, without: Without) -> list[Tests]:
        """Return the groups of tests with one result on the old code."""
        return [group for group in self.tests or () if group.without is without]

    def _sentences(self) -> Iterator[str]:
        if self.proof and self.proof.fails_without:
            yield "its proof fails without it, and passes with it"
        for without, (singular, plural) in _PREDICATES.items():
            if groups := self.of(without):
                subject = " and ".join(group.subject for group in groups)
                is_one = [group.count for group in groups] == [1]
                remark = "" if groups[0].count else " (by the check's exit code)"
                yield f"{subject} {singular if is_one else plural}{remark}"
        if self.proof and not self.proof.fails_without:
            yield "its proof passes, and was not required to fail without it"


_PREDICATES: Final = {
    Without.FAILS: ("fails without it, and passes with it", "fail without it, and pass with it"),
    Without.CANNOT_LOAD: (
        "cannot load without it, and passes with it",
        "cannot load without it, and pass with it",
    ),
    Without.PASSES: ("also passes without it", "also pass without it"),
    Without.NOT_RUN: ("gave no result without it", "gave no result without it"),
}


def evidence_in(checkpoint: Any) -> Evidence:
    """Return the evidence in the merge worker's checkpoint, which may be empty."""
    return lenient.convert(checkpoint, Evidence) or Evidence()
