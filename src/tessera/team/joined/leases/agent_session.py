"""Run one conversation's operations on the store, and keep the leases that they return.

Each claimed task gets `Heartbeats`, which run in the background until its lease ends. A later call with the
fencing token that the agent knows is sent with the lease's current token.

The `Holder` is the agent's conversation. A task's *handover* has its notes and questions, and *news* is the
part of it that arrived after the claim. `tool.row` is the operation behind a tool.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final

from tessera.core import text_tasks
from tessera.core.errors import Forbidden, InvalidState, NotFound, ScopeDenied, StaleLease, TesseraError
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.text.safe_text import shortened
from tessera.mcp import tool_catalog
from tessera.mcp.tool_catalog import Execute, Tool, WillBeWoken, internal
from tessera.mcp.tool_server import Form
from tessera.queue.models import Empty, Lease, TaskView
from tessera.team.joined import program_pauses
from tessera.team.joined.conversation import Holder
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.leases import held_lease
from tessera.team.joined.leases.heartbeats import Heartbeats, News, is_transient
from tessera.team.joined.leases.held_lease import HeldLease
from tessera.team.joined.leases.lease_files import LeaseTokens, TokenChain

_PROGRESS: Final = ("progress", "fraction", "checkpoint")
REASON_CHARS_MAX: Final = 500
LOSS_ADVICE: Final = "Stop working on it, and do not submit it."


class AgentSession:
    """Runs one conversation's operations with `execute`, and looks after the leases that they return."""

    def __init__(
        self, execute: Execute, holder: Holder, tokens: LeaseTokens, runtime: Runtime, form: Form
    ) -> None:
        self._execute = execute
        self._holder = holder
        self._tokens = tokens
        self._runtime = runtime
        self._shows_news = form not in ("core", "all")  # those tool sets cannot show notes or answers
        self.execute = OwnQuestions(self._run).execute
        self.leases: dict[str, Heartbeats] = {}  # by task id
        self._timers: dict[str, asyncio.Task[None]] = {}
        self._own_notes: set[str] = set()

    async def close(self) -> None:
        """Stop all heartbeats. The leases are left to expire, so an agent that reconnects can continue."""
        for task_id in list(self._timers):
            await self.stop(task_id)

    async def stop(self, task_id: str) -> None:
        """Stop the heartbeats of one lease."""
        self.leases.pop(task_id, None)
        if timer := self._timers.pop(task_id, None):
            timer.cancel()
            await asyncio.gather(timer, return_exceptions=True)

    async def adopt(self, task_id: str, token: int, claimed_at: str) -> bool:
        """Continue the lease of an earlier server, even if it has expired. Return False if it is lost."""
        chain = self._tokens.chain(task_id, token)
        request = {"task_id": task_id, "fencing_token": chain.current, "after_deadline": True}
        try:
            lease = await self._execute(internal("reclaim"), request)
        except TesseraError as error:
            if is_transient(error):
                raise
            return False
        heartbeats = await self._keep(lease, chain, claimed_at)
        heartbeats.renew_early()
        return True

    async def _run(self, tool: Tool, arguments: dict[str, Any]) -> Any:
        task_id = arguments.get("task_id")
        token = arguments.get("fencing_token")
        if isinstance(task_id, str) and type(token) is int:
            try:
                return await self._under_lease(tool, arguments, task_id, token)
            except StaleLease as stale:
                raise await _explained_loss(self._execute, task_id, stale) from None
        response = await self._execute(tool, arguments)
        match tool.row.name:
            case "claim":
                return await self._claimed(await self._skip_held_back(response, tool, arguments), arguments)
            case "note":
                self._own_notes.add(response.note_id)
            case "handover" if (heartbeats := self.leases.get(str(task_id))) and heartbeats.news:
                return heartbeats.news.show(response)
        return response

    async def _skip_held_back(self, response: Any, tool: Tool, arguments: dict[str, Any]) -> Any:
        """Claim again for as long as a joined agent gets a task that must wait, so that it never sees one."""
        holder = self._holder
        while isinstance(holder, JoinedSession) and isinstance(response, Lease) and response.attempts > 1:
            from tessera.worker import interruptions  # imported lazily: it would slow the server's start

            if not await asyncio.to_thread(interruptions.hold_back, holder.store(), response):
                break
            response = await self._execute(tool, {**arguments, "wait_seconds": 0})  # or the call may time out
        return response

    async def _claimed(self, response: Lease | Empty, arguments: dict[str, Any]) -> Lease | Empty:
        if isinstance(response, Empty):
            queues = arguments.get("queues") or [arguments["queue"]]
            is_woken = await asyncio.to_thread(self._holder.is_woken_for, queues)
            return WillBeWoken(response.retry_after_seconds) if is_woken else response
        token = response.fencing_token
        heartbeats = self.leases.get(response.task_id)
        # A repeated idempotency key returns a lease that already has heartbeats.
        if heartbeats is None or heartbeats.held.lease.attempts != response.attempts:
            await self._keep(response, TokenChain.starting_at(token))
        return response

    async def _under_lease(self, tool: Tool, arguments: dict[str, Any], task_id: str, token: int) -> Any:
        """Run an operation that names a lease. If it returns a lease without heartbeats, start them."""
        heartbeats = self.leases.get(task_id)
        if heartbeats is not None and heartbeats.held.chain.first <= token <= heartbeats.held.chain.last:
            heartbeats.conversation = self._holder.conversation()
            response = await self._under_own_lease(heartbeats, tool, arguments)
        else:
            chain = self._tokens.chain(task_id, token)
            current = {**arguments, "fencing_token": chain.current}
            response = await tool_catalog.run_or_reclaim(self._execute, tool, current)
            if tool.row.name == "release":
                await held_lease.note_release(self._execute, task_id, None, arguments.get("reason"))
            if not isinstance(response, Lease):
                return response
            renewed = TokenChain.starting_at(response.fencing_token)
            heartbeats = await self._keep(response, renewed if arguments.get("renew") else chain)
            heartbeats.renew_early()
        if heartbeats.held.has_ended:
            await self.stop(task_id)
        elif any(arguments.get(name) is not None for name in _PROGRESS):
            heartbeats.report_progress()
        return response

    async def _under_own_lease(self, heartbeats: Heartbeats, tool: Tool, arguments: dict[str, Any]) -> Any:
        if tool.row.name == "submit" and arguments.get("ok") is not False:
            await _require_no_news(heartbeats)
        if not (tool.row.reads or tool.row.name == "heartbeat") or any(map(arguments.get, _PROGRESS)):
            await heartbeats.interruptions.end(heartbeats.conversation)
        if tool.row.name == "release":
            return await self._release(heartbeats.held, tool, arguments)
        return await heartbeats.held.run(tool, arguments)

    async def _release(self, held: HeldLease, tool: Tool, arguments: dict[str, Any]) -> Any:
        """Release a task. It counts as declined if the agent would be woken for it again."""
        holder = self._holder
        is_woken = holder.has_joined or await asyncio.to_thread(holder.is_woken_for, [held.lease.queue])
        if arguments.get("pause_seconds") and isinstance(holder, JoinedSession):
            arguments = await asyncio.to_thread(_with_own_pause, holder, held.lease, arguments)
        if not is_woken or arguments.get("pause_seconds"):
            task = await held.run(tool, arguments)
            await held_lease.note_release(
                self._execute, task.task_id, held.lease.worker, arguments.get("reason")
            )
            return task
        tool.ask(arguments)  # rejects invalid arguments
        reason = str(arguments.get("reason") or "it gave no reason.")
        return await held_lease.decline(self._execute, held, reason, arguments.get("delay_seconds") or 0)

    async def _keep(self, lease: Lease, chain: TokenChain, claimed_at: str | None = None) -> Heartbeats:
        """Start the heartbeats of a lease, in place of any earlier ones for its task."""
        await self.stop(lease.task_id)
        held = HeldLease(self._execute, self._tokens, lease, chain)
        news = News(lease, self._own_notes, claimed_at) if self._shows_news else None
        heartbeats = self.leases[lease.task_id] = Heartbeats(
            self._execute, held, self._holder, news, self._runtime
        )
        self._timers[lease.task_id] = asyncio.create_task(self._run_until_over(heartbeats))
        return heartbeats

    async def _run_until_over(self, heartbeats: Heartbeats) -> None:
        await heartbeats.run()
        if self.leases.get(heartbeats.held.lease.task_id) is heartbeats:
            del self.leases[heartbeats.held.lease.task_id], self._timers[heartbeats.held.lease.task_id]


def _with_own_pause(session: JoinedSession, lease: Lease, arguments: dict[str, Any]) -> dict[str, Any]:
    """Limit a pause to the agent's program. It would otherwise cover all plain-text tasks."""
    if (
        arguments.get("resource")
        or lease.kind != text_tasks.DEFAULT_KIND
        or not text_tasks.is_text(lease.labels)
    ):
        return arguments
    resource = program_pauses.resource_to_pause(session.store(), lease.queue, session.member.program)
    return {**arguments, "resource": resource}


async def _require_no_news(heartbeats: Heartbeats) -> None:
    """Raise `InvalidState` if a coding agent would finish without having seen a note or an answer."""
    if heartbeats.conversation and await heartbeats.read_news():
        raise InvalidState(
            "nothing was submitted, because the task has a note or an answer that you have not seen",
            next="Call heartbeat to read it, take it into account, then submit again.",
        )


class OwnQuestions:
    """Runs one agent's operations, except answers to the questions that it asked.

    The store recognizes the asker by its API key, and exempts admins. An agent on a store file has no key, so
    the MCP server also remembers what its connection has asked.
    """

    def __init__(self, execute: Execute) -> None:
        self._execute = execute
        self._asked: set[tuple[str, str]] = set()  # task ids and texts, known even if a response is lost
        self._in_order = asyncio.Lock()  # or a `park` could run between a `resume` and its check

    async def execute(self, tool: Tool, arguments: dict[str, Any]) -> Any:
        """Run a tool's operation. Raise `Forbidden` if it answers one of this agent's questions."""
        if tool.row.name not in ("ask", "park", "resume", "answer"):
            return await self._execute(tool, arguments)
        async with self._in_order:
            await self._check(tool, arguments)
            return await self._execute(tool, arguments)

    async def _check(self, tool: Tool, arguments: dict[str, Any]) -> None:
        match tool.row.name:
            case "ask" | "park":
                text = arguments.get("question") or arguments.get("reason")
                self._asked.add((str(arguments.get("task_id")), str(text)))
            case "resume" if self._asked and "task_id" in arguments:
                task = await self._execute(internal("task"), {"task_id": arguments["task_id"]})
                self._refuse_own(task.task_id, task.park_reason)
            case "answer" if self._asked and "question_id" in arguments:
                question = await self._execute(
                    internal("question"), {"question_id": arguments["question_id"]}
                )
                self._refuse_own(question.task_id, question.question)

    def _refuse_own(self, task_id: str, question: str | None) -> None:
        if (task_id, question) in self._asked:
            raise Forbidden(
                "you asked this question, so you cannot answer it",
                next="Do not retry. Tell the user that the question needs an answer, and do other work.",
            )


async def readable_task(execute: Execute, task_id: str) -> TaskView | None:
    """Return a task, or None if it was removed or the API key cannot read it."""
    try:
        task: TaskView = await execute(internal("task"), {"task_id": task_id})
    except (Forbidden, NotFound, ScopeDenied):
        return None
    return task


async def _explained_loss(execute: Execute, task_id: str, stale: StaleLease) -> StaleLease:
    """Return the error for a call under a lost lease, with the reason if the task was cancelled."""
    with suppress(TesseraError):
        task = await readable_task(execute, task_id)
        if task is not None and task.state == "cancelled":
            return StaleLease(describe_loss(task), next=LOSS_ADVICE)
    return stale


def describe_loss(task: TaskView) -> str:
    """Return a sentence about a task that the agent has lost."""
    if task.state == "cancelled":
        reason = shortened(redact(task.cancel_reason or ""), REASON_CHARS_MAX)
        return f'Your Tessera task {task.task_id} was cancelled: "{reason}".'
    now = f"{task.worker} has it now" if task.worker else f"it is now {task.state}"
    return f"Your lease on the Tessera task {task.task_id} has ended, and {now}."
