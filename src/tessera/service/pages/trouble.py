"""What needs somebody: failures by cause, questions that wait, queues that stand still, workers that fell
silent. Every page shows how much there is.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from tessera import models
from tessera.access import grants
from tessera.access.guard import Guarded
from tessera.core.limits import PARKED_SHOWN_MAX, SECOND_US, TROUBLE_SECONDS
from tessera.core.models import Nothing
from tessera.limits.stalled import STALLED_SECONDS
from tessera.queue import dashboard_queries
from tessera.service.answers import Answer
from tessera.service.pages.visit import PageActions, Visit, drawn
from tessera.triage.queue_figures import settled_dead

CALLERS_MAX: Final = 1_000  # whose trouble is remembered
_PARKED = Guarded(dashboard_queries.parked, None)
_QUEUES = Guarded(dashboard_queries.every_queue, None)
SETTLED_DEAD = Guarded(settled_dead, None)


class StillQueue(Struct, frozen=True):
    """A queue with work that nobody takes."""

    name: str
    ready: int
    seconds: float
    paused: bool


class Trouble(Struct, frozen=True):
    """All of it, as one visitor may see it."""

    failures: list[models.FailureGroup]
    more_failures: bool
    questions: dashboard_queries.ParkedTasks
    aside: list[models.Question]  # asked by workers that go on meanwhile
    still: list[StillQueue]
    silent: list[models.WorkerView]
    paused: set[str]
    health: models.Health  # of the dead tasks only those that need somebody are counted
    as_of: str

    @property
    def dead(self) -> int:
        """How many dead tasks nobody has requeued."""
        return sum(group.count for group in self.failures)

    @property
    def asked(self) -> int:
        """How many questions wait."""
        return len(self.questions.tasks) + len(self.aside)

    @property
    def number(self) -> int:
        """How many things need somebody: causes, still queues and silent workers."""
        return len(self.failures) + len(self.still) + len(self.silent)


class Watch:
    """The trouble of each key that is signed in, looked for at most every few seconds."""

    def __init__(self, desk: PageActions) -> None:
        self._desk = desk
        self._known: dict[str | None, tuple[int, Trouble]] = {}

    def forget(self, visit: Visit) -> None:
        """Look anew the next time: the visitor has changed something."""
        self._known.pop(visit.caller.key_id, None)

    async def page(self, visit: Visit, template: str, status: int = HTTPStatus.OK, **words: Any) -> Answer:
        """A page whose frame says how much needs somebody."""
        signs = await self.trouble(visit)
        return await drawn(self._desk, visit, template, status, signs=signs, **words)

    async def trouble(self, visit: Visit, *, anew: bool = False) -> Trouble:
        """What needs somebody in the queues that the visitor's key covers; `anew` as of this instant."""
        now_us = self._desk.runtime.elapsed_us()
        at_us, known = self._known.get(visit.caller.key_id, (0, None))
        if known is not None and not anew and now_us - at_us < TROUBLE_SECONDS * SECOND_US:
            await self._desk.look(visit, self._desk.stands, None)
            return known
        found = await self._look(visit)
        if len(self._known) >= CALLERS_MAX:
            self._known.clear()
        self._known[visit.caller.key_id] = now_us, found
        return found

    async def aside(self, visit: Visit, queue: str | None) -> list[models.Question]:
        """What workers have asked while they go on, as far as the visitor may answer it."""
        ask = models.ListQuestions(queue=queue, open=True, limit=PARKED_SHOWN_MAX)
        found: models.Questions = await self._desk.look(visit, "questions", ask)
        return [one for one in found.questions if one.park is None and _may_answer(visit, one)]

    async def _look(self, visit: Visit) -> Trouble:
        failures: models.FailureGroups = await self._desk.look(visit, "failures", models.AskFailures())
        questions: dashboard_queries.ParkedTasks = await self._desk.look(
            visit, _PARKED, dashboard_queries.AskParked()
        )
        workers: models.Workers = await self._desk.look(visit, "workers", models.AskWorkers())
        health: models.Health = await self._desk.look(visit, "health", Nothing())
        queues: list[models.QueueConfig] = await self._desk.look(visit, _QUEUES, Nothing())
        paused = {queue.name for queue in queues if queue.paused}
        settled: dict[str, int] = await self._desk.look(visit, SETTLED_DEAD, None)
        covered = {
            name: queue
            for name, queue in with_dead_left(health.queues, settled).items()
            if grants.sees_queue(visit.caller, name)
        }
        still = [
            StillQueue(name, queue.ready, queue.oldest_ready_age_seconds, name in paused)
            for name, queue in covered.items()
            if queue.oldest_ready_age_seconds is not None
            and (queue.stalled or (name in paused and queue.oldest_ready_age_seconds >= STALLED_SECONDS))
        ]
        return Trouble(
            failures=failures.failures,
            more_failures=failures.next is not None,
            questions=questions,
            aside=await self.aside(visit, None),
            still=sorted(still, key=lambda queue: -queue.seconds),
            paused=paused,
            silent=[worker for worker in workers.workers if worker.lapsed_at and not worker.tasks],
            health=models.Health(health.db_ok, health.version, health.time, health.reaper_last_run, covered),
            as_of=failures.as_of,
        )


def with_dead_left(
    queues: dict[str, models.QueueHealth], settled: dict[str, int]
) -> dict[str, models.QueueHealth]:
    """How queues are, without the dead tasks that need nobody: requeued and dismissed ones."""
    return {
        name: replace(queue, dead=max(0, queue.dead - settled.get(name, 0))) for name, queue in queues.items()
    }


def _may_answer(visit: Visit, question: models.Question) -> bool:
    """Whether the visitor's key is another one than the asker's, and covers the kind."""
    caller = visit.caller
    covered = caller.kinds is None or question.kind in caller.kinds
    return covered and (caller.admin or caller.key_id != question.asked_key)
