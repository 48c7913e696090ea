"""The `tessera wake serve` process, which handles connections and runs the delivery loop.

The service delivers wakes (prompts) to running agents. Most connections carry requests for `service.py`. Two
kinds stay open: a subscription to events, and the connection of a wrapper, the `tessera wake run` process
that types wakes into an agent's terminal.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final

from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.core.system.asyncio_waits import cancel_all, wait_until_set
from tessera.wake import protocol, states
from tessera.wake.endpoints import WrapperConnection
from tessera.wake.errors import Busy, Internal, InvalidRequest, LineTooLong, ShuttingDown, TimedOut, WakeError
from tessera.wake.gita import Registry
from tessera.wake.limits import (
    CONNECTIONS_MAX,
    DELIVERIES_MAX,
    EVENTS_WAITING_MAX,
    KEEPALIVE_SECONDS,
    LINE_BYTES_MAX,
    READ_SECONDS_MAX,
    TTL_MS,
    WRITE_SECONDS_MAX,
)
from tessera.wake.paths import make_private
from tessera.wake.server.service import Service
from tessera.wake.server.socket import Listener, check_peer, listen
from tessera.wake.storage import endpoint_registry, queries

log = get_logger("tessera.wake")
REPLACED_EXIT: Final = 3  # The socket was removed or replaced, so a supervisor should restart us.
WATCH_SECONDS: Final = 1.0
UNUSED_SECONDS: Final = 60  # Clients that need the service make several requests in this period.
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def serve(
    run_directory: Path,
    state_directory: Path,
    registry_path: Path,
    runtime: Runtime,
    ready: Callable[[Path], None],
    *,
    until_unused: bool = False,
) -> int:
    """Run the service and return its exit code: 0 after SIGTERM or SIGINT, 3 if the socket is replaced.

    `ready` is called with the socket's path once clients can connect. With `until_unused`, the service also
    stops when no client has been connected for `UNUSED_SECONDS`.
    """
    with listen(run_directory) as listener:
        make_private(state_directory)
        return asyncio.run(_serve(listener, state_directory, registry_path, runtime, ready, until_unused))


async def _serve(
    listener: Listener,
    state_directory: Path,
    registry_path: Path,
    runtime: Runtime,
    ready: Callable[[Path], None],
    until_unused: bool,
) -> int:
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(DELIVERIES_MAX + 8, thread_name_prefix="wake"))
    service = Service(state_directory, Registry(registry_path, runtime), runtime)
    daemon = Daemon(service, listener)
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, daemon.stop, 0)
    await service.start()
    # From Python 3.13, `start_unix_server` would delete an inherited socket's file on closing.
    server = await asyncio.start_server(daemon.connection, sock=listener.socket, limit=LINE_BYTES_MAX)
    loops = [asyncio.create_task(work()) for work in (daemon.deliver, daemon.watch)]
    if until_unused:
        loops.append(asyncio.create_task(daemon.stop_when_unused()))
    ready(listener.path)
    try:
        return await daemon.stopped
    finally:
        server.close()
        await cancel_all(loops)
        await daemon.close_connections()
        await service.close()


class Daemon:
    """The running service, which serves client connections and runs the `deliver` and `watch` loops."""

    def __init__(self, service: Service, listener: Listener) -> None:
        self._service = service
        self._listener = listener
        loop = asyncio.get_running_loop()
        self.stopped: asyncio.Future[int] = loop.create_future()  # resolves to the exit code
        self._connections: set[asyncio.Task[Any]] = set()
        self._was_used = False
        self._subscribers: set[asyncio.Event] = set()
        # The store calls this from its own thread.
        service.store.after_commit = partial(loop.call_soon_threadsafe, self._notify_of_events)

    def stop(self, code: int) -> None:
        """Begin shutting down. New requests are rejected, and those in progress may finish."""
        if not self.stopped.done():
            self.stopped.set_result(code)

    async def close_connections(self) -> None:
        """Close all client connections."""
        await cancel_all(self._connections)

    async def deliver(self) -> None:
        """Deliver wake-up prompts as they become due and collect acknowledgement files, until cancelled."""
        dispatcher = self._service.dispatcher
        work_pending = self._service.work_pending
        while True:
            work_pending.clear()
            try:
                await dispatcher.step()
                await self._service.collect_ack_files()
                wait = await dispatcher.soon()
            except WakeError as error:
                log.warning("deliveries are paused: %s", error.detail)
                wait = WATCH_SECONDS
            except Exception:
                log.exception("unexpected error in the delivery loop; continuing")
                wait = WATCH_SECONDS
            await wait_until_set(work_pending, wait)

    async def watch(self) -> None:
        """Follow jumps of the clock, and stop this daemon if its socket file is removed or replaced."""
        while True:
            await asyncio.sleep(WATCH_SECONDS)
            if self._listener.replaced():
                log.error("%s was removed or replaced: stopping", self._listener.path)
                self.stop(REPLACED_EXIT)
            # An idle delivery loop would notice a jump late, and also shift the wakes that were sent since.
            with contextlib.suppress(WakeError):
                await self._service.dispatcher.watch_clock()

    async def stop_when_unused(self) -> None:
        """Stop after a whole period of `UNUSED_SECONDS` without a client."""
        while True:
            self._was_used = bool(self._connections)
            await asyncio.sleep(UNUSED_SECONDS)
            if not self._was_used:
                log.info("no agent needs the service: stopping")
                self.stop(0)

    async def connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one client connection."""
        task = asyncio.current_task()
        assert task is not None
        self._connections.add(task)
        self._was_used = True
        try:
            check_peer(writer.get_extra_info("socket"))
            if len(self._connections) > CONNECTIONS_MAX:
                raise Busy
            while await self._handle_request(reader, writer):
                pass
        except WakeError as error:
            with contextlib.suppress(ConnectionError, TimeoutError):
                await _send(writer, protocol.error_line({}, error))
        except (ConnectionError, TimeoutError, asyncio.CancelledError):
            pass  # The connection is gone, so no error can be sent.
        finally:
            self._connections.discard(task)
            writer.close()

    async def _handle_request(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
        """Handle one request, and return True if the connection can be used for another request."""
        line = await _read_line(reader, READ_SECONDS_MAX)
        if line is None:
            return False
        payload: dict[str, Any] = {}
        try:
            payload = protocol.parse(line)
            if self.stopped.done():
                raise ShuttingDown
            if payload.get("op") in ("attach", "subscribe"):
                protocol.check_version(payload)
                stream = self._attach if payload["op"] == "attach" else self._subscribe
                await stream(payload, (reader, writer))
                return False
            response = protocol.response_line(payload, await self._service.handle(payload))
        except WakeError as error:
            response = protocol.error_line(payload, error)
        except (ConnectionError, TimeoutError):
            raise
        except Exception:
            log.exception("unexpected error while handling a request")
            response = protocol.error_line(payload, Internal())
        await _send(writer, response)
        return True

    async def _attach(self, payload: dict[str, Any], streams: Streams) -> None:
        """Serve the connection over which `tessera wake run` receives prompts to type into its agent.

        The agent's session counts as live until the connection closes.
        """
        request: protocol.Attach = protocol.decode_request(payload, protocol.Attach)
        reader, writer = streams
        row = await self._service.run(endpoint_registry.endpoint, request.endpoint_id)
        if row.kind != "pty":
            raise InvalidRequest(
                "cannot attach to this agent session, because it was not started with `tessera wake run`",
                field="endpoint_id",
            )
        await self._service.run(endpoint_registry.resumed, request.endpoint_id, request.resume_token)
        dispatcher = self._service.dispatcher
        wrapper = WrapperConnection(lambda event: _send(writer, protocol.line_of(event)))
        previous = dispatcher.wrappers.get(request.endpoint_id)
        if previous is not None:
            previous.close()
        dispatcher.wrappers[request.endpoint_id] = wrapper
        dispatcher.forget(request.endpoint_id)
        try:
            await _send(writer, protocol.response_line(payload, {"attached": True}))
            self._service.work_pending.set()
            while (message := await _read_line(reader, TTL_MS / 1_000)) is not None:
                self._on_wrapper_message(wrapper, protocol.parse(message))
        except WakeError as error:
            log.warning("closing the connection to `wake run`: %s", error.detail)
        finally:
            wrapper.close()
            if dispatcher.wrappers.get(request.endpoint_id) is wrapper:
                del dispatcher.wrappers[request.endpoint_id]
                mark_stale = self._service.run(
                    endpoint_registry.set_liveness, request.endpoint_id, states.STALE, "not_connected"
                )
                await asyncio.shield(mark_stale)

    def _on_wrapper_message(self, wrapper: WrapperConnection, message: dict[str, Any]) -> None:
        """Pass a wrapper's response to the waiting request, under the key that `PtyEndpoint` gave it."""
        key = message.get("lease_id") if message.get("op") == "inject_result" else message.get("message_id")
        if isinstance(key, str):
            wrapper.resolve(key, message)
        self._service.work_pending.set()

    async def _subscribe(self, payload: dict[str, Any], streams: Streams) -> None:
        """Stream events to a subscriber, starting after the requested sequence number.

        A subscriber that falls too far behind is sent the sequence number to resume after, and is then
        disconnected.
        """
        request: protocol.Subscribe = protocol.decode_request(payload, protocol.Subscribe)
        writer = streams[1]
        newest_at_start = await self._service.run(queries.last_event)
        after = newest_at_start if request.after is None else request.after
        await _send(writer, protocol.response_line(payload, {"subscribed": True, "from": after}))
        new_events = asyncio.Event()
        self._subscribers.add(new_events)
        try:
            while True:
                new_events.clear()
                rows = await self._service.run(queries.events, after, EVENTS_WAITING_MAX + 1)
                # A backlog that the subscriber asked for when it connected does not count as lagging.
                if len(rows) > EVENTS_WAITING_MAX and after >= newest_at_start:
                    await _send(writer, _lagged_line(after))
                    return
                for row in await self._service.run(queries.matching_events, rows, request):
                    try:
                        await _send(writer, protocol.line_of(queries.event_to_json(row)))
                    except TimeoutError:
                        writer.write(_lagged_line(row.seq))  # Arrives after the buffered events.
                        return
                if rows:
                    after = rows[-1].seq
                    continue
                if not await wait_until_set(new_events, KEEPALIVE_SECONDS):
                    await _send(writer, protocol.line_of({"event": "keepalive"}))
        finally:
            self._subscribers.discard(new_events)

    def _notify_of_events(self) -> None:
        self._service.work_pending.set()  # A scan may have moved a wake to a live session.
        for new_events in self._subscribers:
            new_events.set()


async def _read_line(reader: asyncio.StreamReader, seconds: float) -> bytes | None:
    """Read a line without its newline, or return None if the client has disconnected."""
    try:
        async with asyncio.timeout(seconds):
            return (await reader.readuntil(b"\n"))[:-1]
    except asyncio.IncompleteReadError:
        return None
    except asyncio.LimitOverrunError as error:
        raise LineTooLong(limit=LINE_BYTES_MAX) from error
    except TimeoutError as error:
        raise TimedOut(f"no complete request was received within {seconds:g} seconds") from error


def _lagged_line(after: int) -> bytes:
    """Build the final message for a lagging subscriber, with the cursor to resume from."""
    return protocol.line_of({"event": "lagged", "resume_after": after})


async def _send(writer: asyncio.StreamWriter, line: bytes) -> None:
    writer.write(line)
    async with asyncio.timeout(WRITE_SECONDS_MAX):
        await writer.drain()
