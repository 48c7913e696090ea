"""Collect the failures, checkouts and lessons for one claim, and fit them into its result."""

from __future__ import annotations

from typing import Final

import msgspec

from tessera.api.briefing import failures, lessons
from tessera.api.briefing.untrusted import Entry
from tessera.library import Tessera
from tessera.models import Claimed, Lease
from tessera.team.joined.checkouts import Checkouts
from tessera.team.joined.leases import declines

CHECKOUTS_MAX: Final = 5  # of dependencies and children, each of which costs a request
_READ: Final = "For a whole entry, call search with its ref."
_SOLVE: Final = "Another task may have solved a failure: call search with its error as the query."
_MORE: Final = "More failures did not fit. To see why a task failed, call status with its task_id."


class Briefing:
    """What has been found so far, which is worth showing even if a later lookup fails."""

    def __init__(self, checkouts: Checkouts) -> None:
        self._checkouts = checkouts
        self._places = ""
        self._failures: list[failures.Failure] = []
        self._lessons: list[Entry] = []

    def collect(self, store: Tessera, claim: Lease | Claimed, *, shows_notes: bool) -> None:
        """Look everything up. This blocks. The task's notes, if the claim shows them, explain releases."""
        task = store.task(claim.task_id)
        self._failures += failures.of_attempts(store, task)
        handover = (
            claim.handover if isinstance(claim, Lease) and claim.handover else store.handover(task.task_id)
        )
        if not shows_notes and (reason := declines.last_reason(handover.notes)):
            self._failures.append(failures.Failure("an earlier attempt", [task.task_id], reason))
        self._failures += failures.of_related(store, claim.children, claim.dependencies)
        earlier = [each.task_id for each in (*claim.dependencies, *claim.children)][:CHECKOUTS_MAX]
        self._places = self._checkouts.for_claim(store, task, earlier)
        title, text = lessons.subject_of(handover.title, task.kind, task.brief)
        self._lessons += lessons.similar(store, task.queue, title, text, self._failures)

    def notes(self, bytes_max: int) -> list[str]:
        """Return notes that take at most `bytes_max` as JSON. Lessons go first, and failures last."""
        failed = list(self._failures)
        entries = list(self._lessons)
        places = [self._places] if self._places else []
        while True:
            more = _MORE if len(failed) < len(self._failures) else ""
            advice = f"{_READ} {_SOLVE}" if any("error" in each for each in entries) else _READ
            notes = list(
                filter(None, [failures.quoted(failed), more, *places, lessons.quoted(entries, advice)])
            )
            if len(msgspec.json.encode(notes)) <= bytes_max or not (entries or places or failed):
                return notes
            (entries or places or failed).pop()
