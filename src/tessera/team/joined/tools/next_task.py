"""The `next_task` tool, which submits a result and claims the next task in one call to save model requests.

For the last task, the agent needs no call at all: its final message is submitted as the result, if a line of
it starts with `RESULT TASK_ID:`.

Why: docs/decisions/clients-and-workers.md#a-task-costs-its-work-and-one-request
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable
from typing import Any, Final

import msgspec

from tessera.core import text_tasks
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.models import KnownId, Model, Token
from tessera.core.runtime import Runtime
from tessera.core.system.asyncio_waits import cancel_all
from tessera.mcp.declarations import Result
from tessera.mcp.short_tools import own_tool
from tessera.team.joined import task_wakes
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.leases.agent_session import AgentSession
from tessera.team.joined.leases.heartbeats import Heartbeats
from tessera.team.joined.notices import BETWEEN_TURNS, Notice

NEXT_TASK: Final = "next_task"
WATCH_SECONDS: Final = 0.1  # between two looks at the transcript's size
StoreCall = Callable[[str, dict[str, Any]], Awaitable[Result]]  # calls a tool such as `claim`
_CALL: Final = "Do this task, then call next_task with its task_id, fencing_token and output."
_WRITE: Final = (
    'Do this task. No other is waiting, so submit it by ending your turn with "RESULT {task_id}:" at the '
    "start of a line, followed by the whole result. Call submit only to report a failure."
)
_MARK: Final = re.compile(
    r"(?:#+ )?(?P<bold>\*\*)?RESULT (?P<task_id>[^\s*]+?)(?(bold)(?::\*\*|\*\*:)|:(?=\s|$))"
)
_FENCE: Final = re.compile(r"\s*(```+[^`]*|~~~.*)$")
_REFUSED: Final = "Your message was not submitted as the result of the Tessera task {task_id}: {error}"


class NextTask(Model, frozen=True):
    """A request for a task, with the result of the previous one if there was one."""

    task_id: KnownId | msgspec.UnsetType = msgspec.UNSET
    fencing_token: Token | msgspec.UnsetType = msgspec.UNSET
    output: Any = msgspec.UNSET


TOOL: Final = msgspec.structs.replace(
    own_tool(
        NEXT_TASK,
        NextTask,
        lambda tasks, request: tasks.call(request),
        "Get a Tessera task to work on. With arguments, first submit your current task's result.",
    ),
    is_always_loaded=True,
)


class NextTasks:
    """One conversation's use of the tool.

    Attributes:
        refusals: Why final messages were not submitted. Clear it once the agent calls a tool.
    """

    def __init__(
        self, session: JoinedSession, agent: AgentSession, call: StoreCall, runtime: Runtime
    ) -> None:
        self._session = session
        self._agent = agent
        self._call = call
        self._runtime = runtime
        self._watches: set[asyncio.Task[None]] = set()
        self._marked_ids: set[str] = set()  # the tasks whose result may be a message
        self.refusals: list[Notice] = []

    async def call(self, request: NextTask) -> Result:
        """Submit the request's result, if it has one, and claim a task."""
        lines = []
        if arguments := msgspec.to_builtins(request):
            if missing := [name for name in NextTask.__struct_fields__ if name not in arguments]:
                raise InvalidRequest(
                    f"{missing[0]}: it is required to submit", next="Pass all arguments, or none."
                )
            receipt = await self._call("submit", arguments)
            if receipt.is_error:
                return receipt
            lines.append(f"Submitted: {_text(receipt)}")
        session = self._session
        claimed = await self._call("claim", {"worker": session.name, "queues": session.member.queues})
        lines.append(_text(claimed))
        if claimed.is_error:
            return Result("\n".join(lines), is_error=not arguments)
        lease = msgspec.json.decode(bytes(claimed.structured))["lease"]
        if heartbeats := lease and self._agent.leases.get(lease["task_id"]):
            lines.append(await self._how_to_submit(heartbeats))
        return Result("\n".join(lines))

    async def close(self) -> None:
        """Stop waiting for final messages."""
        await cancel_all(self._watches)

    async def _how_to_submit(self, heartbeats: Heartbeats) -> str:
        """Return how the agent should submit. If its final message will do, start watching for that."""
        lease = heartbeats.held.lease
        may_write = self._session.records_messages and text_tasks.is_text(lease.labels)
        if not may_write or await asyncio.to_thread(self._has_more):
            return _CALL
        self._marked_ids.add(lease.task_id)
        watch = asyncio.create_task(self._submit_messages(heartbeats))
        self._watches = {each for each in self._watches if not each.done()} | {watch}
        return _WRITE.format(task_id=lease.task_id)

    def _has_more(self) -> bool:
        member = self._session.member
        addresses = task_wakes.addresses(member)
        try:
            return any(
                self._session.store().claimable(queue, addresses=addresses, runner="program")
                for queue in member.queues
            )
        except TesseraError:  # the task is leased, so the agent must get it
            return True

    async def _submit_messages(self, heartbeats: Heartbeats) -> None:
        """While the agent holds the task, submit each new final message that is marked as its result."""
        task_id = heartbeats.held.lease.task_id
        read_us = self._runtime.now_us()
        while self._agent.leases.get(task_id) is heartbeats:
            turn = await asyncio.to_thread(self._session.last_turn, heartbeats.conversation)
            is_new = turn.finished_us > read_us
            output = _marked(turn.message, self._marked_ids).get(task_id) if is_new else ""
            read_us = max(read_us, turn.finished_us)
            if output:
                await self._submit(heartbeats, output)
            await asyncio.sleep(WATCH_SECONDS)

    async def _submit(self, heartbeats: Heartbeats, output: str) -> None:
        task_id = heartbeats.held.lease.task_id
        request = {"task_id": task_id, "fencing_token": heartbeats.held.chain.first, "output": output}
        receipt = await self._call("submit", request)
        if receipt.is_error:
            text = _REFUSED.format(task_id=task_id, error=receipt.text)
            self.refusals = [Notice(f"refused {self._runtime.now_us()}", text, BETWEEN_TURNS)]


def _marked(message: str, task_ids: set[str]) -> dict[str, str]:
    """Return the text that follows each task's mark. A mark in a block of code is only quoted."""
    parts: dict[str, str] = {}
    task_id = ""
    is_code = False
    for line in message.splitlines(keepends=True):
        mark = None if is_code else _MARK.match(line)
        if _FENCE.match(line, mark.end() if mark else 0):
            is_code = not is_code
        if mark and mark["task_id"] in task_ids:
            task_id = mark["task_id"]
            parts[task_id] = line[mark.end() :]
        elif task_id:
            parts[task_id] += line
    return {task_id: text.strip() for task_id, text in parts.items()}


def _text(result: Result) -> str:
    return bytes(result.structured).decode() if result.text is None else result.text
