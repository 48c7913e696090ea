"""The store's list of joined agents, through which agents on different machines see each other.

They are kept apart from announced workers, which report far more often, and whose slots affect claims.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Final

from msgspec import UNSET
from msgspec.structs import asdict

from tessera.access.grants import Caller
from tessera.core.grouping import group_by
from tessera.core.limits import AGENT_KEEP_ALIVE_SECONDS, SECOND_US
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.monitoring.triage import workers
from tessera.monitoring.triage.agent_list import GONE
from tessera.monitoring.triage.models import AgentView, AnnounceAgent, JoinedAgents
from tessera.monitoring.triage.rows import AgentReport
from tessera.queue.models import Announced
from tessera.queue.state import tasks
from tessera.storage.port import Transaction

AGENT_GONE_SECONDS: Final = 2 * AGENT_KEEP_ALIVE_SECONDS + 60
AGENT_KEPT_SECONDS: Final = 7 * 86_400
AGENT_ROWS_MAX: Final = 5_000  # one for each agent and queue


def announce_agent(tx: Transaction, runtime: Runtime, caller: Caller, request: AnnounceAgent) -> Announced:
    """Report the state of an agent that has joined queues.

    Its MCP server calls this after each change, and every two minutes. It has no effect on claims.
    """
    fields = asdict(request) | {"takes_tasks": int(request.takes_tasks)}
    queues = {tasks.accessible_queue(tx, caller, name).queue for name in fields.pop("queues")}
    runtime.reach("announce_agent.read")

    tx.save_any("forget_agents", [SimpleNamespace(before=tx.now - AGENT_KEPT_SECONDS * SECOND_US)])
    for queue in sorted(queues):
        tx.write("announce_agent", **fields, queue=queue, now=tx.now)
    runtime.reach("announce_agent.written")
    return Announced(AGENT_KEEP_ALIVE_SECONDS)


def joined_agents(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> JoinedAgents:
    """List the agents that have joined the caller's queues in the last week, sorted by name.

    An agent that has not reported for five minutes has the state `gone`. The running workers are listed too.
    """
    queues = tasks.all_covered(tx, caller)
    rows: list[AgentReport] = tx.all(
        "joined_agents",
        since=tx.now - AGENT_KEPT_SECONDS * SECOND_US,
        queues=queues,
        limit=AGENT_ROWS_MAX,
    )
    by_agent = group_by(rows, lambda row: (row.name, row.machine))
    agents = [_agent_view(by_agent[key], tx.now) for key in sorted(by_agent)]
    return JoinedAgents(agents, workers._running_workers(tx, queues) or UNSET)


def _agent_view(rows: list[AgentReport], now_us: int) -> AgentView:
    latest = rows[0]
    is_silent = now_us - latest.seen_at >= AGENT_GONE_SECONDS * SECOND_US
    return AgentView(
        name=latest.name,
        queues=sorted(row.queue for row in rows if row.seen_at == latest.seen_at),  # it has left the others
        program=latest.program,
        state=GONE if is_silent else latest.state,
        machine=latest.machine,
        pid=latest.pid,
        directory=latest.directory,
        takes_tasks=bool(latest.takes_tasks),
        problem=latest.problem,
    )
