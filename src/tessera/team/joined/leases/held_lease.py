"""Use and return a lease whose fencing token changes with renewals and outages.

An agent *declines* a task that it will not finish. The task returns with backoff at first, and then as a
question to the user, because a plain release would wake the same agent for it without end. Each decline
leaves a note, which informs the next agent and keeps the count in the store.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from tessera.core.errors import StaleLease, TesseraError
from tessera.core.redaction import redact
from tessera.core.text.safe_text import shortened
from tessera.mcp import tool_catalog
from tessera.mcp.tool_catalog import Execute, Tool, internal
from tessera.queue.models import Lease, Note
from tessera.team.joined.leases.lease_files import LeaseTokens, TokenChain

DELAYS_SECONDS: Final = (30, 120)  # after the first and second decline; the third asks the user
REASON_CHARS_MAX: Final = 500
NOTE_PREFIX: Final = "Returned this task to the queue: "
_UNCOUNTED_PREFIX: Final = "Released this task: "


class HeldLease:
    """One agent's lease on a task.

    Attributes:
        lease: The lease as the store last returned it.
        chain: The tokens that stand for it.
        has_ended: True once a call has ended the lease.
    """

    def __init__(self, execute: Execute, tokens: LeaseTokens, lease: Lease, chain: TokenChain) -> None:
        self._execute = execute
        self._tokens = tokens
        self._in_order = asyncio.Lock()  # or a renewal could invalidate the token of a call in flight
        self._may_be_renewed = False  # the response to a renewal was lost
        self.lease = lease
        self.has_ended = False
        self.chain = replace(chain, last=lease.fencing_token)
        tokens.save(lease.task_id, self.chain)

    async def run(self, tool: Tool, arguments: dict[str, Any]) -> Any:
        """Run a tool's operation with the current token."""
        async with self._in_order:
            response = await self._run(tool, arguments)
            if arguments.get("renew"):  # the agent gets this token, so its earlier ones are stale
                self._set(TokenChain.starting_at(response.fencing_token))
            return response

    async def extend(self, *, renew: bool) -> None:
        """Send a heartbeat. With `renew`, also move the hard deadline, without the agent noticing."""
        if self._in_order.locked() and not renew:
            await self._extend_beside_call()
            return
        async with self._in_order:
            if self.has_ended:
                return
            self._may_be_renewed |= renew
            await self._run(internal("heartbeat"), {"renew": True} if renew else {})
            if renew:
                self._set(replace(self.chain, current=self.lease.fencing_token))
            self._may_be_renewed = False

    async def _extend_beside_call(self) -> None:
        """Keep the lease alive during a slow call, such as a result's upload, without changing its token."""
        request = {"task_id": self.lease.task_id, "fencing_token": self.lease.fencing_token}
        with suppress(StaleLease):  # that call may have ended or replaced the lease
            await self._execute(internal("heartbeat"), request)

    async def _run(self, tool: Tool, arguments: dict[str, Any]) -> Any:
        try:
            response = await tool_catalog.run_or_reclaim(self._execute, tool, self._with_token(arguments))
        except StaleLease:
            if not await self._follow_lost_renewal():
                raise
            response = await tool_catalog.run_or_reclaim(self._execute, tool, self._with_token(arguments))
        if isinstance(response, Lease):
            self.lease = response
            self._set(replace(self.chain, last=response.fencing_token))
        self.has_ended |= tool.row.name in tool_catalog.ENDS_LEASE
        return response

    async def _follow_lost_renewal(self) -> bool:
        """Switch to the token of a renewal whose response was lost. Return False if there was none.

        Only a renewal raises the token without counting an attempt, so this never takes another's lease.
        """
        if not self._may_be_renewed:
            return False
        task = await self._execute(internal("task"), {"task_id": self.lease.task_id})
        self._may_be_renewed = False
        token = self.lease.fencing_token + 1
        if (task.fencing_token, task.attempts) != (token, self.lease.attempts):
            return False
        self.lease = replace(self.lease, fencing_token=token)
        self._set(replace(self.chain, last=token, current=token))
        return True

    def _with_token(self, arguments: dict[str, Any]) -> dict[str, Any]:
        return {**arguments, "task_id": self.lease.task_id, "fencing_token": self.chain.current}

    def _set(self, chain: TokenChain) -> None:
        if chain != self.chain:
            self.chain = chain
            self._tokens.save(self.lease.task_id, chain)


async def decline(execute: Execute, held: HeldLease, reason: str, delay_seconds: float = 0) -> Any:
    """End the lease, and return the task. `delay_seconds` is the agent's own minimum for the backoff."""
    task_id = held.lease.task_id
    worker = held.lease.worker
    reason = shortened(redact(reason), REASON_CHARS_MAX)
    declines_per_question = len(DELAYS_SECONDS) + 1  # the count starts again after the user's answer
    earlier = await _count_declines(execute, task_id) % declines_per_question
    if earlier < len(DELAYS_SECONDS):
        delay = max(delay_seconds, DELAYS_SECONDS[earlier])
        task = await held.run(internal("release"), {"delay_seconds": delay})
    else:
        question = (
            f"Agents returned task {task_id} unfinished {earlier + 1} times, most recently {worker}: "
            f"{reason} To queue it again, answer with advice for the next agent. Otherwise cancel it."
        )
        task = await held.run(internal("park"), {"reason": question})
    with suppress(TesseraError):  # the lease has ended, and a missing note only allows one more decline
        await execute(internal("note"), {"task_id": task_id, "worker": worker, "text": NOTE_PREFIX + reason})
    return task


async def return_after_limit(execute: Execute, held: HeldLease) -> None:
    """End the lease of an agent that has reached its usage limit. Another agent can take over immediately."""
    await held.run(internal("release"), {})
    await note_release(execute, held.lease.task_id, held.lease.worker, "its agent reached a usage limit.")


async def note_release(execute: Execute, task_id: str, worker: str | None, reason: object) -> None:
    """Record the reason, if any, for a release that is not a decline, such as one after a rate limit."""
    if reason:
        text = _UNCOUNTED_PREFIX + shortened(redact(str(reason)), REASON_CHARS_MAX)
        with suppress(TesseraError):  # the lease has ended
            await execute(internal("note"), {"task_id": task_id, "worker": worker, "text": text})


def last_reason(notes: Sequence[Note]) -> str:
    """Return the latest note on why a task was released, or an empty string."""
    prefixes = (NOTE_PREFIX, _UNCOUNTED_PREFIX)
    return next(
        (note.text for note in reversed(notes) if note.task_id and note.text.startswith(prefixes)), ""
    )


async def _count_declines(execute: Execute, task_id: str) -> int:
    count = 0
    request = {"task_id": task_id}
    while True:
        page = await execute(internal("notes"), request)
        count += sum(note.text.startswith(NOTE_PREFIX) for note in page.notes)
        if page.next is None:
            return count
        request["after"] = page.next
