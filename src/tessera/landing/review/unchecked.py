"""Have a person approve each change if nothing tests it, unless they have stated that there are no tests.

The *check* is the command that tests a branch before it is merged.
"""

from __future__ import annotations

from contextlib import suppress

from tessera.changes.reviews.verdicts import review_in
from tessera.core.errors import TesseraError
from tessera.library import Tessera
from tessera.repository import blockers
from tessera.repository.config import Forge, Landing, is_judged_on_forge


def is_missing(landing: Landing, forge: Forge | None = None) -> bool:
    """Return True if no check is set, and neither CI nor a person on the forge takes its place."""
    return not (landing.listed_parts or is_judged_on_forge(forge))


def release(store: Tessera, queue: str) -> None:
    """Resume the changes in `queue` that have waited for a person because there was no check."""
    with suppress(TesseraError):  # this key may not answer, so they continue after a person's verdict
        for question in list(blockers.all_open_questions(store, queue)):
            review = question.purpose == "review" and review_in(store.handover(question.task_id).checkpoint)
            if review and review.lacks_check:
                blockers.withdraw(store, question)
