"""The parts of the dashboard that describe joined agents, their tasks and their mail to the user."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from msgspec import Struct

from tessera.cli.monitoring.rows import ROWS_MAX, Row, Section
from tessera.core.credentials.redaction import redact
from tessera.core.locations.default_catalog import default_catalog
from tessera.monitoring.attention import Finding, advice, short

if TYPE_CHECKING:
    from tessera import models
    from tessera.monitoring.team_report import TeamReport
    from tessera.monitoring.triage.agent_list import AgentList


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


def _joined_agents(agents: AgentList, workers: Sequence[models.WorkerView]) -> Iterator[JoinedAgent]:
    """Describe the running agents."""
    titles = {each.worker: "; ".join(task.title or task.kind for task in each.tasks) for each in workers}
    for agent in agents.running:
        yield JoinedAgent(
            name=agent.name,
            program=agent.program,
            state=agent.state,
            queues=agent.queues,
            directory=agent.directory,
            task=titles.get(agent.name) or None,
            reason=agents.remark(agent) or None,
            is_local=agents.is_local(agent),
        )


def _unread_mail() -> Iterator[Finding]:
    """Yield the user's unread mail as one problem, if there is any."""
    if not os.path.exists(default_catalog()):
        return
    from tessera.team.joined import user_address

    if messages := user_address.unread_or_nothing():
        *earlier, latest = messages
        text = short(redact(f"{latest.from_}: {latest.subject or latest.body}"))
        more = f" (and {len(earlier):,} more)" if earlier else ""
        yield advice("mail", text + more, "tessera mail unread", count=len(messages))


def _agent_sections(agents: list[JoinedAgent], report: TeamReport) -> Iterator[Section]:
    """Yield the agents and the tasks that are queued for them, if there are any."""
    if agents:
        columns = ("name", "state", "queues", "directory", "what", "note")
        yield Section("Agents", columns, list(map(_agent_row, agents[:ROWS_MAX])), "")
    rows = [
        Row(f"for {each.queue} {each.recipient}", (each.recipient, str(each.tasks), each.queue), each.queue)
        for each in report.waiting
        if each.absence is None  # the others need attention
    ]
    if rows:
        yield Section("Queued for an agent", ("for", "tasks", "queue"), rows[:ROWS_MAX], "")


def _agent_row(agent: JoinedAgent) -> Row:
    place = agent.directory if agent.is_local else "another machine"
    cells = (
        agent.name,
        agent.state,
        ", ".join(agent.queues),
        place,
        short(agent.task or ""),
        agent.reason or "",
    )
    return Row(f"agent {agent.name} {place}", cells)
