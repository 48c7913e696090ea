"""The outcomes of trying to merge a branch. `Pipeline` turns the final ones into events of the change.

The *check* is the command that a branch must pass, and the *gates* are the rules that find weakened tests and
secrets.
"""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from tessera.changes.change import Cause
from tessera.changes.events import ProofDecided
from tessera.changes.reviews import questions
from tessera.changes.reviews.verdicts import Review
from tessera.changes.stored import Accepted, Landed, Record, Refused
from tessera.core.purposes import Purpose, Subject


class NeedsChanges(Struct, frozen=True):
    """The branch cannot be merged until an agent fixes the problem described in `why`."""

    why: str
    cause: Cause = Cause.MERGE_QUEUE
    commit: str | None = None  # from which the agent continues; default: its own
    pull_request: Record | None = None  # default: as in the previous round
    has_failed: bool = False  # the check or CI has failed, so the gates are stricter about what follows
    conflicts: tuple[str, ...] = ()  # the files that conflict with the target


class NeedsApproval(Struct, frozen=True):
    """The outcome of a merge that has to wait until a person answers `question`."""

    question: str
    purpose: Purpose
    subject: Subject
    answer_schema: dict[str, Any] | None = None  # default: "allow" or "refuse"
    notice: str = ""  # printed in place of the question


def needs_review(review: Review, notice: str) -> NeedsApproval:
    """Return the outcome that asks a person for their verdict on `review`."""
    text = questions.text_for(review)
    return NeedsApproval(text, "review", questions.subject_for(review), questions.schema_for(review), notice)


class Postponed(Struct, frozen=True):
    """The merge should be retried after `seconds`, for example because another worker is merging."""

    seconds: float = 0


class Redundant(Struct, frozen=True):
    """Merging the branch would change nothing, because other commits have made the same changes."""


Outcome = Landed | Redundant | Accepted | Refused | NeedsChanges | NeedsApproval | Postponed | ProofDecided


class Held(Exception):
    """Ends a landing's attempt with `outcome`, from a step that cannot return one."""

    def __init__(self, outcome: Outcome) -> None:
        super().__init__()
        self.outcome = outcome
