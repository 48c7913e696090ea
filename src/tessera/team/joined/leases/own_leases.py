"""Track a conversation's leases: adopt those of an earlier MCP server, and notice when one is lost.

A conversation gets a new MCP server when it is resumed or moves to the background, and the old one may still
run. A `Record` is a file that says which server keeps a lease. A `Notice` is news for the agent.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from tessera.core.errors import TesseraError
from tessera.team.joined.conversation import Holder
from tessera.team.joined.leases import agent_session
from tessera.team.joined.leases.agent_session import AgentSession
from tessera.team.joined.leases.heartbeats import Heartbeats
from tessera.team.joined.leases.lease_files import LeaseRecords, Record
from tessera.team.joined.notices import IN_TURN, Notice
from tessera.team.joined.programs.agent import Activity

_AT_WORK: Final[tuple[Activity, ...]] = (*IN_TURN, "background")  # an idle agent has nothing to stop


class OwnLeases:
    """The leases of one conversation. `keeper` identifies this MCP server.

    Attributes:
        lost: The tasks that the agent has lost and may still work on, by id. Clear it once the agent knows.
        cancelled: The ids of those that were cancelled. The caller removes them.
    """

    def __init__(self, session: AgentSession, holder: Holder, records: LeaseRecords, keeper: str) -> None:
        self._session = session
        self._holder = holder
        self._records = records
        self._keeper = keeper
        self._in_order = asyncio.Lock()
        self._conversation = ""
        self._followed: dict[str, tuple[Heartbeats, Record]] = {}  # by task id
        self._unseen: list[Notice] = []
        self.lost: dict[str, Notice] = {}
        self.cancelled: set[str] = set()

    @property
    def notices(self) -> list[Notice]:
        """What the last `refresh` found: lost tasks, and notes and answers that the agent has not seen."""
        return [*self.lost.values(), *self._unseen]

    async def refresh(self) -> None:
        """Adopt the leases of a resumed conversation, record new ones, and read what became of each."""
        async with self._in_order:
            await self._adopt()
            for heartbeats in self._session.leases.values():
                self._follow(heartbeats)
            notices = [
                await self._check(heartbeats, record) for heartbeats, record in list(self._followed.values())
            ]
            self._unseen = list(filter(None, notices))

    async def _adopt(self) -> None:
        conversation = self._holder.conversation()
        if conversation in ("", self._conversation):
            return
        self.lost.clear()
        conversation_ids = [conversation, *await asyncio.to_thread(self._holder.earlier_conversations)]
        for record in self._records.all():
            if record.conversation not in conversation_ids or record.task_id in self._session.leases:
                continue
            if not await self._session.adopt(record.task_id, record.token, record.claimed_at):
                await self._check_loss(record.task_id, None)
                self._records.remove(record)
        self._conversation = conversation

    def _follow(self, heartbeats: Heartbeats) -> None:
        task_id = heartbeats.held.lease.task_id
        record = Record(
            task_id, heartbeats.held.chain.first, heartbeats.claimed_at, heartbeats.conversation, self._keeper
        )
        before = self._followed.get(task_id)
        if before == (heartbeats, record):
            return
        if before is not None:
            self._records.remove(before[1])
        if record.conversation:
            self._records.save(record)
        self._followed[task_id] = heartbeats, record
        self.lost.pop(task_id, None)

    async def _check(self, heartbeats: Heartbeats, record: Record) -> Notice | None:
        """Return a notice of a lease's unseen notes and answers. Stop following it if it is over."""
        task_id = record.task_id
        is_taken_over = self._records.is_taken_over(record)
        if not (is_taken_over or await self._is_over(heartbeats)):
            return await _unseen_news(heartbeats)
        if not is_taken_over:
            self._records.remove(record)
        del self._followed[task_id]
        if self._session.leases.get(task_id) is heartbeats:
            await self._session.stop(task_id)
        return None

    async def _is_over(self, heartbeats: Heartbeats) -> bool:
        task_id = heartbeats.held.lease.task_id
        if heartbeats.held.has_ended or await self._check_loss(task_id, heartbeats):
            return True
        return task_id not in self._session.leases

    async def _check_loss(self, task_id: str, heartbeats: Heartbeats | None) -> bool:
        """Return True if the agent has lost a task. `heartbeats` is None if its adoption failed."""
        task = await agent_session.readable_task(self._session.execute, task_id)
        if task is None:
            return False
        if task.state == "cancelled":
            self.cancelled.add(task_id)
        elif heartbeats is not None and task.worker in (None, heartbeats.held.lease.worker):
            return False
        self.lost[task_id] = Notice(
            f"lost {task_id}", f"{agent_session.describe_loss(task)} {agent_session.LOSS_ADVICE}", _AT_WORK
        )
        return True


async def _unseen_news(heartbeats: Heartbeats) -> Notice | None:
    """Return a notice for a working agent. `Heartbeats` itself wakes an idle one."""
    with suppress(TesseraError):
        if notice := await heartbeats.read_news(IN_TURN):
            return notice._replace(prompts_when=()) if heartbeats.announcer.has_prompted(notice) else notice
    return None
