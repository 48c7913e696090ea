"""The parts of the dashboard that describe joined agents, their tasks and their mail to the user."""

from __future__ import annotations

import shlex
from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING

from msgspec import Struct

from tessera.cli.monitoring.agents import Agents, Reason
from tessera.cli.monitoring.rows import ROWS_MAX, Problem, Row, Section, short
from tessera.core.credentials.redaction import redact
from tessera.core.errors import TesseraError
from tessera.library import team_report
from tessera.messages import Mail
from tessera.messages.default_catalog import default_catalog
from tessera.team import user_address

if TYPE_CHECKING:
    from tessera import models
    from tessera.library import Tessera


class JoinedAgent(Struct, frozen=True):
    """An agent that has joined queues. `state` is busy, idle, blocked, detached or unknown."""

    name: str
    program: str
    state: str
    queues: list[str]
    directory: str
    task: str | None  # the title
    reason: str | None  # why it cannot be woken, or takes no tasks
    is_local: bool


class TeamRows(Struct, frozen=True):
    """What the dashboard shows. `explained` has the queues whose tasks are known to wait for an agent."""

    agents: list[JoinedAgent] = []
    problems: list[Row] = []
    sections: list[Section] = []
    explained: set[str] = set()


def read(
    store: Tessera,
    url: str,
    health: models.Health,
    paused: Container[str],
    workers: Sequence[models.WorkerView],
) -> TeamRows:
    """Describe the agents of the store at `url`."""
    agents = Agents(url, lambda: store)
    report = team_report.read(store, agents.listed, health, paused)
    reasons = {
        name: agents.why_waiting(name, has_workers=bool(queue.leased))
        for name, queue in health.queues.items()
        if queue.oldest_ready_age_seconds is not None and name not in paused
    }
    waiting = {name: reason for name, reason in reasons.items() if reason is not None}
    problems = [
        *_mail(),
        *(Problem("unread", each.summary, each.command, count=len(each.tasks)) for each in report.unread),
        *islice(_agent_problems(agents, waiting), ROWS_MAX),
        *map(_stuck, report.stuck[:ROWS_MAX]),
    ]
    joined = list(_joined(agents, workers))
    sections = [_agents_section(joined), _recipients_section(report)]
    return TeamRows(
        agents=joined,
        problems=list(map(_problem_row, problems)),
        sections=[section for section in sections if section.rows],
        explained=set(waiting),
    )


def _joined(agents: Agents, workers: Sequence[models.WorkerView]) -> Iterator[JoinedAgent]:
    titles = {each.worker: "; ".join(task.title or task.kind for task in each.tasks) for each in workers}
    for agent in agents.listed.running:
        yield JoinedAgent(
            name=agent.name,
            program=agent.program,
            state=agent.state,
            queues=agent.queues,
            directory=agent.directory,
            task=titles.get(agent.name) or None,
            reason=agents.listed.remark(agent) or None,
            is_local=agents.listed.is_local(agent),
        )


def _mail() -> Iterator[Problem]:
    messages = []
    with suppress(TesseraError, OSError), Mail(default_catalog()) as mail:  # it must not hide the store
        messages = user_address.unread(mail)
    if messages:
        *earlier, latest = messages
        text = short(redact(f"{latest.from_}: {latest.subject or latest.body}"))
        more = f" (and {len(earlier):,} more)" if earlier else ""
        yield Problem("mail", text + more, "tessera mail unread", count=len(messages))


def _agent_problems(agents: Agents, waiting: dict[str, Reason]) -> Iterator[Problem]:
    """Yield each joined agent that needs the user, and each other reason to wait."""
    own = list(filter(None, map(agents.problem_of, agents.listed.running)))
    for reason in own:
        if reason.needs_user:
            yield Problem("agent", reason.text, reason.command)
    for queue, reason in waiting.items():
        if reason.needs_user and reason not in own:
            yield Problem("stalled", reason.text, reason.command, queue)


def _stuck(waiting: team_report.Waiting) -> Problem:
    command = f"tessera tasks list --state queued --label {shlex.quote(waiting.label)}"
    return Problem("stalled", waiting.summary, command, waiting.queue, count=waiting.tasks)


def _problem_row(problem: Problem) -> Row:
    queue = problem.queue or ""
    cells = (problem.type, str(Reason(problem.summary, problem.command)), "", "", queue)
    return Row(f"{problem.type} {queue} {problem.summary}", cells, queue, problem=problem)


def _agents_section(agents: list[JoinedAgent]) -> Section:
    rows = []
    for agent in agents[:ROWS_MAX]:
        what = short(agent.task or "")
        place = agent.directory if agent.is_local else "another machine"
        cells = (agent.name, agent.state, ", ".join(agent.queues), place, what, agent.reason or "")
        rows.append(Row(f"agent {agent.name} {place}", cells))
    return Section("Agents", ("name", "state", "queues", "directory", "what", "note"), rows, "")


def _recipients_section(report: team_report.TeamReport) -> Section:
    rows = [
        Row(f"for {each.queue} {each.recipient}", (each.recipient, str(each.tasks), each.queue), each.queue)
        for each in report.waiting
        if each.absence is None  # the others need attention
    ]
    return Section("Queued for an agent", ("for", "tasks", "queue"), rows[:ROWS_MAX], "")
