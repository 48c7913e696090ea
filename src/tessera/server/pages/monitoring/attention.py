"""What needs attention in the signed-in user's queues. Its totals appear in every page's navigation bar.

A *parked* task has stopped until a person answers its question, and `parks` counts how often it has done so.
A *dead* task has failed permanently. `Guarded` wraps a query in the check of the caller's API key.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from http import HTTPStatus
from typing import Any, Final

from msgspec.structs import asdict, replace

from tessera import models
from tessera.access import grants
from tessera.access.guard import Guarded
from tessera.changes.cards import Card, awaiting_approval
from tessera.changes.destinations import Destinations, destinations
from tessera.changes.names import author_name
from tessera.core.documents.decoding_errors import nearest
from tessera.core.errors import NotFound, TesseraError
from tessera.core.limits import PARKED_SHOWN_MAX, SECOND_US
from tessera.core.models import Nothing
from tessera.core.names import TEAM_QUEUE
from tessera.core.states import STATES
from tessera.core.system.identity import has_exited
from tessera.core.timestamps import rfc3339
from tessera.monitoring import attention
from tessera.monitoring.agent_reasons import AgentReasons
from tessera.monitoring.triage.agent_list import GONE, AgentList
from tessera.monitoring.triage.filters import Handled, all_handled
from tessera.monitoring.triage.search import root_causes
from tessera.monitoring.triage.ui_queries import paused_until
from tessera.queue import dashboard_queries
from tessera.server.http.responses import Response
from tessera.server.pages import local_user
from tessera.server.pages.page_request import PageActions, PageRequest, render, with_store

ATTENTION_CACHE_SECONDS: Final = 3  # how long the web UI caches its list of items that need attention
CALLERS_MAX: Final = 1_000  # maximum number of cached summaries
PARKED = Guarded(dashboard_queries.parked, None)
QUEUES = Guarded(dashboard_queries.every_queue, None)
TITLES = Guarded(dashboard_queries.task_titles, None)
LABELS = Guarded(dashboard_queries.task_labels, None)
ROOT_CAUSES = Guarded(root_causes, None)
HANDLED = Guarded(all_handled, None)
DESTINATIONS = Guarded(destinations, None)
_PULL_REQUESTS = Guarded(awaiting_approval, None)
_PAUSED_UNTIL = Guarded(paused_until, None)
StallReader = Callable[[], Sequence[attention.Finding]]  # says why started agents make no progress; blocks


class Attention(attention.Report, frozen=True):
    """The problems that the web UI highlights, such as dead tasks, open questions and stalled queues.

    It includes only what the signed-in user's API key may see.
    """

    failures: list[models.FailureGroup]
    more_failures: bool
    questions: dashboard_queries.ParkedTasks
    open_questions: list[models.Question]  # non-blocking questions, whose workers keep running
    asked: dict[str, models.Question]  # by the id of a parked task
    unlisted_parks: int  # parked tasks whose question was not read, or was not stored by an early release
    busy_workers: list[models.WorkerView]
    paused: set[str]  # until they are resumed
    paused_until: Mapping[str, str | None]  # also the queues that are paused for a time
    health: models.Health  # with the counts of `shown_counts`
    dismissed: dict[str, int]  # by queue
    destinations: Destinations
    agents: AgentList
    as_of: str
    teams: tuple[str, ...] = ()  # the names of the teams that the key can see
    pull_requests: Sequence[Card] = ()  # that wait for the user on their forge
    stalls: Sequence[attention.Finding] = ()  # of started agents, which every page shows
    mail: Sequence[Any] = ()  # never cached, because it depends on the connection as well as the key

    @property
    def dead(self) -> int:
        """The number of dead tasks that have not been requeued or dismissed."""
        return sum(group.count for group in self.failures)

    @property
    def stalled_queues(self) -> list[attention.Finding]:
        """The stalled queues, longest wait first. Tasks that wait for a particular agent are in `team`."""
        findings = (finding for finding in self.of("stalled") if finding.subject)
        return sorted(
            findings, key=lambda finding: -(self.health.queues[finding.subject].oldest_ready_age_seconds or 0)
        )

    @property
    def has_tasks(self) -> bool:
        """True if any of the key's queues has a task."""
        return any(totals_by_state(self.health.queues).values()) or any(self.dismissed.values())

    @property
    def has_jobs(self) -> bool:
        """True if there are agents that may have delegated tasks."""
        return bool(self.teams or self.agents.known)

    @property
    def question_count(self) -> int:
        """The number of open questions."""
        return len(self.questions.tasks) + len(self.open_questions)

    @property
    def total(self) -> int:
        """The number of items that need attention.

        The navigation bar shows this number as a badge. It equals the sum of the counts in the headings of
        the overview page.
        """
        return self.count + self.unlisted_parks + len(self.pull_requests) + len(self.stalls) + len(self.mail)


class AttentionCache:
    """Caches, for a short time, the summary of what needs attention. Each API key has its own entry."""

    def __init__(
        self,
        actions: PageActions,
        read_mail: local_user.MailReader | None = None,
        read_stalls: StallReader | None = None,
    ) -> None:
        self._read_stalls = read_stalls
        self._actions = actions
        self._read_mail = read_mail
        self._cache: dict[str | None, tuple[int, str, Attention]] = {}

    def invalidate(self, request: PageRequest) -> None:
        """Forget the user's cached summary of what needs attention. Call this after the user acts."""
        self._cache.pop(request.caller.key_id, None)

    async def page(
        self, request: PageRequest, template: str, status: int = HTTPStatus.OK, **context: Any
    ) -> Response:
        """Render a page in a thread, because rendering a large page would block the event loop.

        The template gets two variables in addition to `context`. `attention` is the summary for the
        navigation bar. `now` is the current time, unless `context` already sets it.
        """
        summary = replace(await self.summary(request), mail=await self.unread_mail(request))
        context.setdefault("now", rfc3339(self._actions.runtime.now_us()))
        rendering = partial(render, request, template, status, attention=summary, **context)
        return await self._actions.engine.compute(rendering)

    async def unread_mail(self, request: PageRequest) -> Sequence[Any]:
        """Return the mail of the user who runs the service, or nothing if the request is another user's."""
        if not (self._read_mail and local_user.may_be_owner(request)):
            return ()
        return await self._actions.engine.compute(partial(local_user.unread_mail, request, self._read_mail))

    async def summary(self, request: PageRequest, *, refresh: bool = False) -> Attention:
        """Return what needs attention in the signed-in user's queues. `refresh` bypasses the cache."""
        now_us = self._actions.runtime.elapsed_us()
        at_us, version, cached = self._cache.get(request.caller.key_id, (0, "", None))
        refresh = refresh or version != request.version
        if cached is not None and not refresh and now_us - at_us < ATTENTION_CACHE_SECONDS * SECOND_US:
            await self._actions.read(request, self._actions.key_name_query, None)  # rejects a revoked key
            return cached
        loaded = await self._load(request)
        if len(self._cache) >= CALLERS_MAX:
            self._cache.clear()
        self._cache[request.caller.key_id] = now_us, request.version, loaded
        return loaded

    async def suggest_queue(self, request: PageRequest, error: TesseraError) -> TesseraError:
        """Improve a `NotFound` error for a misspelled queue by suggesting a similar queue name.

        Only queues that the signed-in user can access are suggested. If there is nothing to suggest, `error`
        is returned unchanged.
        """
        name = request.path_params.get("queue") or request.fields.get("queue")
        if not isinstance(error, NotFound) or not name:
            return error
        queues = (await self.summary(request)).health.queues
        similar = None if name in queues else nearest(name, list(queues))
        return error if similar is None else NotFound(f"no queue {name}: did you mean {similar}?")

    async def _load(self, request: PageRequest) -> Attention:
        read_stalls = self._read_stalls if grants.sees_queue(request.caller, TEAM_QUEUE) else None
        stalls = await self._actions.engine.compute(read_stalls) if read_stalls else ()
        failures: models.FailureGroups = await self._actions.read(request, "failures", models.AskFailures())
        parked, all_questions, non_blocking = await read_questions(self._actions, request)
        parks = {(task.task_id, task.parks) for task in parked.tasks}
        blocking = [question for question in all_questions if (question.task_id, question.park) in parks]
        workers: models.Workers = await self._actions.read(request, "workers", models.AskWorkers())
        health: models.Health = await self._actions.read(request, "health", Nothing())
        queues: list[models.QueueConfig] = await self._actions.read(request, QUEUES, Nothing())
        handled: Handled = await self._actions.read(request, HANDLED, None)
        visible_queues = {
            name: queue
            for name, queue in shown_counts(health.queues, handled).items()
            if grants.sees_queue(request.caller, name)
        }
        paused = {queue.name for queue in queues if queue.paused and queue.name in visible_queues}
        shown_health = replace(health, queues=visible_queues)
        agents = await read_agents(self._actions, request)
        report = await with_store(
            self._actions,
            request,
            lambda store, _: attention.read(
                store,
                AgentReasons(agents),
                shown_health,
                paused,
                questions=blocking + non_blocking,
                failures=failures.failures,
                workers=workers,
            ),
        )
        teams = tuple(
            sorted(queue.name for queue in queues if queue.coding_agents and queue.name in visible_queues)
        )
        return Attention(
            **asdict(report),
            failures=failures.failures,
            more_failures=failures.next is not None,
            questions=parked,
            open_questions=non_blocking,
            asked={question.task_id: question for question in blocking},
            unlisted_parks=len(parks) - len(blocking),
            paused=paused,
            paused_until=await self._actions.read(request, _PAUSED_UNTIL, None),
            busy_workers=[worker for worker in workers.workers if worker.tasks],
            health=shown_health,
            agents=agents,
            dismissed={name: handled.dismissed[name] for name in visible_queues},
            destinations=await self._actions.read(request, DESTINATIONS, None),
            as_of=failures.as_of,
            teams=teams,
            pull_requests=await self._actions.read(request, _PULL_REQUESTS, None) if teams else (),
            stalls=stalls,
        )


async def read_questions(
    actions: PageActions, request: PageRequest, queue: str | None = None
) -> tuple[dashboard_queries.ParkedTasks, list[models.Question], list[models.Question]]:
    """Return the parked tasks that the user may resume, all open questions, and others for the user.

    The others are questions that the user may answer, whose worker kept running or whose task waits for
    several answers.
    """
    parked = await actions.read(request, PARKED, dashboard_queries.AskParked(queue))
    params = models.ListQuestions(queue=queue, open=True, limit=PARKED_SHOWN_MAX)
    page: models.Questions = await actions.read(request, "questions", params)
    shown = {(task.task_id, task.parks) for task in parked.tasks}
    others = [
        candidate
        for candidate in page.questions
        if (candidate.park is None or candidate.awaited)
        and (candidate.task_id, candidate.park) not in shown
        and _may_answer(request, candidate)
    ]
    return parked, page.questions, others


def shown_counts(queues: dict[str, models.QueueHealth], handled: Handled) -> dict[str, models.QueueHealth]:
    """Return each queue's health as every page shows it.

    A suspended task counts as waiting, a retried task counts once, and a dismissed task does not count.
    """
    return {
        name: replace(
            queue.as_shown(),
            dead=max(0, queue.dead - handled.dead[name] - handled.dismissed[name]),
            cancelled=max(0, queue.cancelled - handled.cancelled[name]),
        )
        for name, queue in queues.items()
    }


def totals_by_state(queues: dict[str, models.QueueHealth]) -> dict[str, int]:
    """Return the number of tasks in each state, summed over the queues."""
    return {state: sum(getattr(queue, state) for queue in queues.values()) for state in STATES}


def _may_answer(request: PageRequest, question: models.Question) -> bool:
    """Return True if the signed-in user's API key may answer the question.

    The key must have access to the task's kind. Unless it is an admin key, it must also differ from the key
    that the worker used to ask.
    """
    caller = request.caller
    covered = caller.kinds is None or question.kind in caller.kinds
    return covered and (caller.admin or caller.key_id != question.asked_key)


class _PageAgents(AgentList):
    """Names a task's agent as its card does. A page has the worker's full name in a tooltip."""

    def short_name(self, name: str | None, task_id: str = "", queue: str | None = None) -> str:
        short = super().short_name(name, task_id, queue)
        return author_name(short, task_id, queue) if task_id else short


async def read_agents(actions: PageActions, request: PageRequest) -> AgentList:
    """List the agents. Those that ran on the service's own system count as gone as soon as they exit."""
    joined: models.JoinedAgents = await actions.read(request, "joined_agents", Nothing())
    agents = (
        replace(agent, state=GONE) if has_exited(agent.machine, agent.pid) else agent
        for agent in joined.agents
    )
    return _PageAgents(agents, workers=joined.workers or ())
