"""Run calls under a lease whose fencing token changes with renewals and outages."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from tessera.core.errors import StaleLease
from tessera.mcp import tool_catalog
from tessera.mcp.tool_catalog import Execute, Tool, internal
from tessera.queue.models import Lease
from tessera.team.joined.leases.lease_files import LeaseTokens, TokenChain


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
