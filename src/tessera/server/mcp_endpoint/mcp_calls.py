"""Execution of MCP tool calls, through the same dispatcher as other HTTP requests."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from tessera.access.grants import Caller
from tessera.core.errors import TesseraError
from tessera.core.loggers import get_logger
from tessera.core.trace_context import well_formed
from tessera.models import Claim, Empty, Model
from tessera.queue.task_traces import of_tasks
from tessera.server.http.exchange import ClientDisconnected, WaitForDisconnect
from tessera.server.http.routes import RoutedOperation, Routes
from tessera.server.long_polling import until_disconnect
from tessera.server.telemetry import tracing
from tessera.server.telemetry.metrics import GONE, outcome_of

if TYPE_CHECKING:
    from tessera.mcp.tool_catalog import Tool  # imported lazily, on the first tool call

log = get_logger("tessera.service")

RunOperation = Callable[
    [RoutedOperation, Caller, Model, WaitForDisconnect, Callable[[], bool]], Awaitable[Any]
]


class ToolCalls:
    """Runs MCP tool calls. It tracks the claims in progress, so that clients can cancel them."""

    def __init__(
        self,
        routes: Routes,
        run_operation: RunOperation,
        record_outcome: Callable[[str, str], None],
        spans: Any = None,
    ) -> None:
        self._targets = routes.by_verb()
        self._run_operation = run_operation
        self._record_outcome = record_outcome
        self._spans = spans
        self._claims: defaultdict[tuple[str | None, object], list[asyncio.Event]] = defaultdict(list)

    def cancel(self, caller: Caller, request_id: int | str) -> None:
        """Cancel the pending `claim` tool calls that have this API key and JSON-RPC request id.

        Clients that share an API key may use the same request ids, so another client's call can be cancelled
        by mistake. This is harmless: the call just reports that no task was found.
        """
        for cancelled in self._claims.get((caller.key_id, request_id), ()):
            cancelled.set()

    async def run_tool(
        self, request: Any, request_id: object, trace: str | None, tool: Tool, arguments: dict[str, Any]
    ) -> Any:
        """Run a tool's operation for the request's caller and return the result."""
        trace = well_formed(trace)
        if self._spans is None:
            trace = trace or tracing.traceparent_of(request.headers)
            return await self._run_and_record(tool, arguments, request_id, request, trace)
        with self._spans.tool_call(trace):
            return await self._run_and_record(tool, arguments, request_id, request, self._spans.here())

    async def _run_and_record(
        self, tool: Tool, arguments: dict[str, Any], request_id: object, request: Any, trace: str | None
    ) -> Any:
        verb = tool.row.name
        outcome = TesseraError.code
        try:
            params = of_tasks(tool.ask(arguments)[0], trace)
            if isinstance(params, Claim):
                result = await self._claim(self._targets[verb], params, request_id, request)
            else:
                target = self._targets[verb]
                result = await self._run_operation(
                    target,
                    request.caller,
                    params,
                    request.exchange.wait_for_disconnect,
                    request.exchange.is_closing,
                )
            outcome = outcome_of(result)
            return result
        except TesseraError as error:
            outcome = error.code
            raise
        except ClientDisconnected:
            outcome = GONE
            raise
        except Exception:
            log.exception("MCP tool call failed")
            raise TesseraError from None
        finally:
            self._record_outcome(verb, outcome)
            if self._spans is not None:
                self._spans.record_outcome(verb, outcome)

    async def _claim(self, target: RoutedOperation, params: Claim, request_id: object, request: Any) -> Any:
        """Run a claim that the client can cancel.

        Cancellation acts like a disconnect: the claim stops waiting, and any lease that it just acquired is
        released.
        """
        cancelled = asyncio.Event()
        in_progress = self._claims[request.caller.key_id, request_id]
        in_progress.append(cancelled)

        async def wait_for_disconnect() -> None:
            with suppress(ClientDisconnected):
                await until_disconnect(cancelled.wait(), request.exchange.wait_for_disconnect)

        def is_disconnected() -> bool:
            return request.exchange.is_closing() or cancelled.is_set()

        try:
            return await self._run_operation(
                target, request.caller, params, wait_for_disconnect, is_disconnected
            )
        except ClientDisconnected:
            if request.exchange.is_closing() or not cancelled.is_set():
                raise
            return Empty(retry_after_seconds=1)
        finally:
            in_progress.remove(cancelled)
            if not in_progress:
                self._claims.pop((request.caller.key_id, request_id), None)
