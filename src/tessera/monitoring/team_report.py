"""For whom tasks wait, and which results have not reached their senders, for `status` and the web UI."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from tessera.changes.names import TEAM_QUEUES
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.grouping import group_by
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.states import ENDED_STATES
from tessera.core.task_addresses import RECIPIENT, SENDER, barred_agent, is_reserved, recipient_of, sender_of
from tessera.core.times.timestamps import instant_us

if TYPE_CHECKING:
    from tessera import models
    from tessera.library import Tessera
    from tessera.monitoring.triage.agent_list import AgentList

UNREAD_SECONDS: Final = 300  # for a running sender
OTHER_QUEUES_MAX: Final = 10  # checked besides those that agents have joined; each costs a request


class Waiting(NamedTuple):
    """Queued tasks for one recipient. `label` selects them, and `absence` says why no agent takes them."""

    queue: str
    recipient: str
    tasks: int
    label: str
    absence: str | None

    @property
    def summary(self) -> str:
        """A sentence for people."""
        subject = "1 task waits" if self.tasks == 1 else f"{self.tasks:,} tasks wait"
        return f"{subject} for {self.recipient}" + (f": {self.absence}" if self.absence else "")


class Unread(NamedTuple):
    """Ended tasks that a sender should have read, and the command that prints them."""

    summary: str
    command: str
    tasks: list[models.SentTask]


class TeamReport(NamedTuple):
    """The tasks that wait for an agent, and the results that wait for their senders."""

    waiting: list[Waiting]
    unread: list[Unread]

    @property
    def stuck(self) -> list[Waiting]:
        """The tasks that no running agent takes."""
        return [each for each in self.waiting if each.absence]


def read_team(store: Tessera, agents: AgentList, health: models.Health, paused: Container[str]) -> TeamReport:
    """Examine a store. The report is empty for a key that may not list delegated tasks."""
    report = TeamReport([], [])
    try:
        sent = store.sent_tasks(limit=PAGE_MAX)
    except (Forbidden, ScopeDenied):
        return report
    queued = {
        name: each for name, each in health.queues.items() if each.as_shown().ready and name not in paused
    }
    for queue in _likely_queues(queued, agents):
        with suppress(NotFound, Forbidden):  # the key cannot access it
            counts = store.backlog(queue, by_recipient=True).recipients or {}
            report.waiting.extend(_waiting(queue, counts, sent.tasks, agents))
    if sent.tasks:
        from tessera.changes.sent_rounds import started_as_now

        report.unread.extend(_unread(started_as_now(store, sent.tasks), agents, instant_us(health.time)))
    if sent.next is not None:
        summary = f"only the oldest {PAGE_MAX:,} delegated tasks were checked for unread results"
        report.unread.append(Unread(summary, "tessera tasks unread", []))
    return report


def _likely_queues(queued: Mapping[str, models.QueueHealth], agents: AgentList) -> list[str]:
    """Return the queues that agents have joined, and some others, preferably with nothing for workers."""
    joined = {queue for agent in agents.known for queue in agent.queues}
    others = [name for name in queued if name not in joined]
    others.sort(key=lambda name: queued[name].oldest_ready_age_seconds is not None)
    return [*sorted(joined & queued.keys()), *others[:OTHER_QUEUES_MAX]]


def _waiting(
    queue: str, counts: Mapping[str, int], sent: list[models.SentTask], agents: AgentList
) -> Iterator[Waiting]:
    """Yield the tasks that only their own sender could take, and the others of each recipient."""
    remaining = Counter(counts)
    ready = (task for task in sent if (task.queue, task.state, task.wait_reason) == (queue, "ready", None))
    routes = Counter(
        (barred_agent(task.labels, task.sender), sender_of(task.labels), recipient_of(task.labels))
        for task in ready
    )
    for (barred, original, to), count in routes.items():
        absence = agents.absence(queue, to, barred)
        if absence and not agents.absence(queue, to):
            yield Waiting(queue, f"an agent other than {barred}", count, f"{SENDER}={original}", absence)
            remaining[to or ""] -= count
    for to, count in remaining.items():
        if count > 0 and not (queue in TEAM_QUEUES and is_reserved(to)):
            yield Waiting(queue, to, count, f"{RECIPIENT}={to}", agents.absence(queue, to))


def _unread(sent: list[models.SentTask], agents: AgentList, now_us: int) -> Iterator[Unread]:
    running = {agent.name for agent in agents.running}
    expecting = {task.sender for task in sent if task.state == "leased"}  # they are woken when all have ended
    ended = group_by((task for task in sent if task.state in ENDED_STATES), lambda task: task.sender)
    for sender, tasks in ended.items():
        is_recent = any(now_us - instant_us(task.since) < UNREAD_SECONDS * SECOND_US for task in tasks)
        if sender in running and (is_recent or sender in expecting):
            continue
        subject = sender if sender in running else f"{sender} is not running, and"
        results = "1 result" if len(tasks) == 1 else f"{len(tasks):,} results"
        command = shlex.join(["tessera", "tasks", "unread", "--from", sender])
        yield Unread(f"{subject} has not read {results}", command, tasks)
