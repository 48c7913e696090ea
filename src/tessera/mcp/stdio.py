"""The MCP stdio transport: one JSON-RPC message per line."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from threading import Lock, Thread
from typing import Any, BinaryIO, Final

from msgspec import UNSET

from tessera.core.system.asyncio_waits import cancel_all
from tessera.mcp import protocol
from tessera.mcp.protocol import CALL, INTERNAL_ERROR, Call, Caller, Fault, Message, Result, Server

LINES_MAX: Final = 16  # read-ahead limit
_ENDED: Final = Fault(INTERNAL_ERROR, "stdin was closed before the request completed")
ConversationCall = Callable[[Caller, str, dict[str, Any]], Awaitable[Result]]


async def serve(server: Server, call: Call) -> None:
    """Serve requests until stdin is closed, without distinguishing the client's conversations."""
    await serve_conversations(server, lambda _caller, name, arguments: call(name, arguments))


async def serve_conversations(server: Server, call: ConversationCall) -> None:
    """Serve requests until stdin is closed. Tool calls run concurrently.

    A call that the client cancels gets no response. A call that is still running when stdin closes is
    cancelled and gets an error response.
    """
    wire = sys.stdout.buffer
    sys.stdout = sys.stderr  # keep stray prints out of the protocol stream
    lines: asyncio.Queue[bytes] = asyncio.Queue(LINES_MAX)
    loop = asyncio.get_running_loop()
    # Use a daemon thread: a blocked read in the loop's executor would keep the process from exiting.
    Thread(target=_read, args=(loop, lines), name="tessera-mcp-stdin", daemon=True).start()
    await _Session(server, call, wire).run(lines)


async def respond(server: Server, call: Call, request: Message) -> bytes:
    """Return the encoded response to a request, which may be an error response."""
    try:
        if request.is_stateless:
            meta = request.meta()
            protocol.check_stateless(meta)
            if meta.version not in protocol.STATELESS:
                raise protocol.unsupported(meta.version)
        return await server.answer(request, call, stateless=request.is_stateless)
    except Fault as fault:
        return protocol.error(fault, request.id)


def _read(loop: asyncio.AbstractEventLoop, lines: asyncio.Queue[bytes]) -> None:
    """Put each line of stdin into the queue, followed by empty bytes at end of file."""
    with open(sys.stdin.fileno(), "rb", closefd=False) as stdin, suppress(RuntimeError):  # the loop is closed
        while True:
            line = stdin.readline()
            asyncio.run_coroutine_threadsafe(lines.put(line), loop).result()
            if not line:
                return


class _Session:
    """The state of one client connection."""

    def __init__(self, server: Server, call: ConversationCall, wire: BinaryIO) -> None:
        self._server = server
        self._call = call
        self._wire = wire
        self._writing = Lock()
        self._open: dict[int | str, asyncio.Task[None]] = {}

    async def run(self, lines: asyncio.Queue[bytes]) -> None:
        """Handle messages until end of file."""
        try:
            while line := await lines.get():
                if line.strip():
                    await self._handle_line(line)
        finally:
            unanswered = [id for id, task in self._open.items() if not task.cancelling()]
            await cancel_all(list(self._open.values()))
            for id in unanswered:
                self._write_blocking(protocol.error(_ENDED, id))

    async def _handle_line(self, line: bytes) -> None:
        try:
            message = protocol.read(line)
        except Fault as fault:
            await self._write(protocol.error(fault))
            return
        if message.id is UNSET:
            cancelled = message.cancels
            if cancelled in self._open:
                self._open[cancelled].cancel()
        elif message.method == CALL:
            task = asyncio.create_task(self._handle_call(message, message.id))
            self._open[message.id] = task
            task.add_done_callback(partial(self._forget, message.id))
        else:
            await self._write(await self._respond(message))

    async def _handle_call(self, request: Message, id: int | str) -> None:
        response = await self._respond(request)
        self._forget(id, asyncio.current_task())  # a finished call can no longer be cancelled
        await self._write(response)

    async def _respond(self, request: Message) -> bytes:
        def call(name: str, arguments: dict[str, Any]) -> Awaitable[Result]:
            return self._call(request.caller(), name, arguments)

        return await respond(self._server, call, request)

    def _forget(self, id: int | str, task: asyncio.Task[None] | None) -> None:
        if self._open.get(id) is task:
            self._open.pop(id, None)

    async def _write(self, document: bytes) -> None:
        await asyncio.to_thread(self._write_blocking, document)

    def _write_blocking(self, document: bytes) -> None:
        with self._writing, suppress(BrokenPipeError):  # the client has gone, so stdin will close next
            self._wire.write(document + b"\n")
            self._wire.flush()
