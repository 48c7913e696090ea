"""Serve MCP on stdin and stdout, and list the tools without waiting for the SDK.

Codex starts its first turn without a server that needs more than a second, which importing the SDK can take.
This module therefore responds to a client's opening requests. The SDK takes over at the first other message.

Why: docs/decisions/libraries.md#mcp
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator
from concurrent.futures import CancelledError
from contextlib import suppress
from importlib import import_module
from itertools import chain
from threading import Thread
from typing import Any, Final

import msgspec

from tessera.mcp.declarations import LIST_CACHE_MS, Offer
from tessera.mcp.message_limits import bounded_lines

_HANDSHAKES: Final = ("2025-11-25", "2025-06-18")  # protocol revisions that start with `initialize`
_STATELESS: Final = "2026-07-28"  # the revision without a handshake
_OPENING_CHARS_MAX: Final = 64 << 10  # a longer message is decoded only after its limits are checked
_META: Final = "io.modelcontextprotocol/"


async def serve(offer: Offer) -> None:
    """Serve one client until stdin is closed."""
    output = _Output()
    sys.stdout = sys.stderr  # keep stray prints out of the protocol stream
    lines = _stdin_lines()
    handshake: list[str] = []
    async for line in lines:
        message: Any = _decoded(line) if len(line) <= _OPENING_CHARS_MAX else None
        match message:
            case {"method": "notifications/initialized"} if handshake:
                handshake.append(line)
            case {"id": int() | str()} if result := opening_result(
                offer, message, has_handshake=bool(handshake)
            ):
                if message["method"] == "initialize":
                    handshake.append(line)
                response = {"jsonrpc": "2.0", "id": message["id"], "result": result}
                await output.write(msgspec.json.encode(response).decode() + "\n")
            case _:
                # Replay the handshake to the SDK, and drop its second response to `initialize`.
                output.answered_id = _decoded(handshake[0])["id"] if handshake else None
                sdk = await asyncio.to_thread(import_module, "tessera.mcp.sdk_server")
                await sdk.ToolServer(offer).serve(_chained([*handshake, line], lines), output)


def opening_result(offer: Offer, request: Any, *, has_handshake: bool) -> dict[str, Any] | None:
    """Return the result that the SDK would give to an opening request, or None for any other request."""
    about = {"capabilities": offer.capabilities(), "instructions": offer.instructions}
    stateless = {"resultType": "complete", "_meta": {f"{_META}serverInfo": offer.info()}}
    match request:
        case {
            "method": "initialize",
            "params": {"protocolVersion": version, "capabilities": {}, "clientInfo": {}},
        }:
            if version in _HANDSHAKES and not has_handshake:
                return {**about, "protocolVersion": version, "serverInfo": offer.info()}
        case {"method": "tools/list"} if has_handshake:
            return {"tools": offer.tools()}
        case {"method": method, "params": {"_meta": dict(meta)}} if (
            meta.get(f"{_META}protocolVersion") == _STATELESS
        ):
            if method == "server/discover":
                return {
                    **stateless,
                    **about,
                    "supportedVersions": [_STATELESS],
                    "ttlMs": 0,
                    "cacheScope": "private",
                }
            if method == "tools/list":
                return {**stateless, "tools": offer.tools(), "ttlMs": LIST_CACHE_MS, "cacheScope": "public"}
    return None


class _Output:
    """Stdout as the text file to which the SDK writes, one message at a time."""

    def __init__(self) -> None:
        self._wire = sys.stdout.buffer
        self.answered_id: int | str | None = None  # of `initialize`, to which the SDK responds again

    async def write(self, text: str) -> None:
        if self.answered_id is not None and (_decoded(text) or {}).get("id") == self.answered_id:
            self.answered_id = None
        else:
            await asyncio.to_thread(self._write, text)

    async def flush(self) -> None:
        """Do nothing, because `write` flushes."""

    def _write(self, text: str) -> None:
        with suppress(BrokenPipeError):  # the client has gone, so stdin will close next
            self._wire.write(text.encode())
            self._wire.flush()


def _decoded(line: str) -> Any:
    with suppress(ValueError, RecursionError):
        return msgspec.json.decode(line)


async def _chained(first: list[str], rest: AsyncIterator[str]) -> AsyncIterator[str]:
    for line in first:
        yield line
    async for line in rest:
        yield line


async def _stdin_lines() -> AsyncIterator[str]:
    """Yield the lines of stdin. Unlike the SDK's reader, this one lets the process end on SIGINT."""
    loop = asyncio.get_running_loop()
    lines: asyncio.Queue[bytes] = asyncio.Queue(1)

    def read() -> None:
        with open(sys.stdin.fileno(), "rb", closefd=False) as stdin, suppress(RuntimeError, CancelledError):
            for line in chain(bounded_lines(stdin), [b""]):
                asyncio.run_coroutine_threadsafe(lines.put(line), loop).result()

    Thread(target=read, name="tessera-mcp-stdin", daemon=True).start()
    while line := await lines.get():
        yield line.decode("utf-8-sig", errors="replace")
