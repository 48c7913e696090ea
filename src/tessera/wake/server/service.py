"""The request handlers of the wake service, which delivers prompts (wakes) to running agents.

An endpoint is an agent session that is registered to receive wakes. A wake is addressed to a repository, by
its name in the `Registry`. Every accepted wake is also appended to the capture file, a log that can be
replayed. `daemon.py` reads the requests from the socket.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from tessera.core.loggers import get_logger
from tessera.core.names import VERSION
from tessera.core.runtime import Runtime
from tessera.wake import ack_files, limits, protocol
from tessera.wake.capture_log import PAGE, Capture, missing, newest_known
from tessera.wake.endpoints import FileTarget, HookTarget
from tessera.wake.errors import InvalidRequest, NotFound, Unavailable, UnknownOp, WakeError
from tessera.wake.gita import Registry
from tessera.wake.presence import Presence
from tessera.wake.server.dispatch import Dispatcher
from tessera.wake.server.socket import peer_check
from tessera.wake.server.text_removal import remove_task_texts
from tessera.wake.sessions.live_sessions import LiveSessions
from tessera.wake.storage import admission, deliveries, endpoint_registry, queries
from tessera.wake.storage.store import Store, Transaction, prune_events
from tessera.wake.terminals.tmux import TmuxTarget

log = get_logger("tessera.wake")
T = TypeVar("T")
Fields = dict[str, Any]
_TARGET_TYPES: dict[str, Any] = {
    "tmux": TmuxTarget,
    "file": FileTarget,
    "hook": HookTarget,
    "pty": dict[str, Any],
}


class Service:
    """The request handlers, with the store, registry and dispatcher that they use.

    Handlers run on one event loop, and the store runs on a dedicated thread.
    """

    def __init__(self, directory: Path, registry: Registry, runtime: Runtime) -> None:
        self.runtime = runtime
        self.registry = registry
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="wake-store")
        self.store = Store(str(directory / "wake.db"), runtime)
        self.capture = Capture(directory / "capture.jsonl")
        self._captured: int | None = None  # Sequence number of the last captured wake, once known.
        self.sessions = LiveSessions(self.run, self.run_blocking, registry, runtime, Presence(directory))
        self.dispatcher = Dispatcher(self.run, runtime, self.sessions)
        self.work_pending = asyncio.Event()  # Set to make the delivery loop check for work.
        self.dispatcher.on_writer_done = self.work_pending.set
        self._started_us = runtime.elapsed_us()
        self._started_at = runtime.now_us() // 1_000
        self._operations: dict[str, Callable[[Any], Awaitable[Fields]]] = {
            "ping": self._ping,
            "register": self._register,
            "heartbeat": partial(self.run, endpoint_registry.heartbeat),
            "activity": self._activity,
            "detach": partial(self.run, endpoint_registry.detach),
            "endpoints": self._endpoints,
            "sessions": self._sessions,
            "send": self._send,
            "message": partial(self.run, queries.message),
            "history": partial(self.run, queries.history),
            "ack": partial(self.run, deliveries.acknowledge),
            "retry": self._retry,
            "withdraw": partial(self.run, deliveries.withdraw),
            "alias": self._alias,
            "stats": self._stats,
        }

    async def run(self, operation: Callable[..., T], *args: Any) -> T:
        """Run a store operation in a transaction on the store's thread."""
        return await self.run_blocking(self.store.run, operation, *args)

    async def run_blocking(self, work: Callable[..., T], *args: Any) -> T:
        """Run a blocking function on the store's thread."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, work, *args)

    async def start(self) -> None:
        """Prepare the wake service to handle requests after a start or restart.

        This marks `tessera wake run` sessions as unreachable until they reconnect, and deletes old events. It
        also brings `capture.jsonl`, the log of accepted prompts, up to date with the database.
        """
        self._instance = await self.run(lambda tx: str(tx.one("instance").value))
        await self.run(endpoint_registry.all_stale)
        await self.run(prune_events)
        await self.run_blocking(remove_task_texts, self.store, self.capture)
        await self.run_blocking(self._update_capture_file)

    async def close(self) -> None:
        """Wait for deliveries in progress to finish, then close the store."""
        await self.dispatcher.idle()
        await self.sessions.close()
        await self.run_blocking(self.store.close)
        self._thread.shutdown()

    async def handle(self, payload: Fields) -> Fields:
        """Handle a request and return the response's fields. Raises `WakeError` on failure."""
        protocol.check_version(payload)
        op = payload.get("op")
        if not isinstance(op, str) or op not in self._operations:
            raise UnknownOp(ops=sorted(protocol.OPERATIONS))
        return await self._operations[op](protocol.decode_request(payload, protocol.OPERATIONS[op]))

    async def collect_ack_files(self) -> None:
        """Acknowledge the wake-up prompts for which agents left a file in `.tessera/acks/`.

        Only repositories that have a registered agent session are searched.
        """
        for repo, path in await self.run_blocking(
            self._repository_paths, await self.run(_repos_with_endpoints)
        ):
            for message_id in await self.run_blocking(ack_files.found, path):
                try:
                    stored = await self.run(queries.message, protocol.GetMessage(message_id=message_id))
                    if stored["message"]["target_repo"] == repo:
                        await self.run(
                            deliveries.acknowledge,
                            protocol.Ack(message_id=message_id, source="file", by=repo),
                        )
                        await self.run_blocking(ack_files.clear, path, message_id)
                except WakeError:
                    continue  # Leave the file of an unknown id in place.

    def _repository_paths(self, names: set[str]) -> list[tuple[str, Path]]:
        return [(name, path) for name in sorted(names) for path in self.registry.paths(name)]

    async def _ping(self, request: protocol.Ping) -> Fields:
        return {
            "service": "tessera-wake",
            "version": VERSION,
            "protocols": [protocol.PROTOCOL],
            "capabilities": list(protocol.CAPABILITIES),
            "instance": self._instance,
            "pid": os.getpid(),
            "started_at": self._started_at,
            "peer_check": peer_check(),
            "gita": {
                "path": str(self.registry.path),
                "count": await self.run_blocking(self.registry.count),
                "stale": self.registry.stale,
            },
            "limits": {
                "body_bytes": limits.BODY_BYTES_MAX,
                "metadata_bytes": limits.METADATA_BYTES_MAX,
                "line_bytes": limits.LINE_BYTES_MAX,
            },
            "defaults": {
                "retry_s": [delay // 1_000 for delay in limits.RETRY_MS],
                "ack_s": limits.ACK_SECONDS,
                "lease_s": limits.LEASE_MS // 1_000,
            },
        }

    async def _register(self, request: protocol.Register) -> Fields:
        for repo in request.repos:
            await self.run_blocking(self.registry.require, repo)
        try:
            msgspec.convert(request.target, _TARGET_TYPES[request.kind])
        except msgspec.ValidationError as error:
            raise InvalidRequest(f"target: {error}"[:200], field="target") from error
        await self.dispatcher.refresh()
        response = await self.run(endpoint_registry.register, request)
        self.dispatcher.forget(response["endpoint_id"])
        self.work_pending.set()
        return response

    async def _alias(self, request: protocol.Alias) -> Fields:
        if request.repo is not None:
            await self.run_blocking(self.registry.require, request.repo)
        return await self.run(endpoint_registry.set_alias, request)

    async def _activity(self, request: protocol.HookActivity) -> Fields:
        endpoint_id = request.endpoint_id or await self._endpoint_of_session(request)
        response = await self.run(deliveries.hook_activity, replace(request, endpoint_id=endpoint_id))
        self.dispatcher.record_hook_event(endpoint_id, request.hook_event)
        self.work_pending.set()
        return response

    async def _endpoint_of_session(self, request: protocol.HookActivity) -> str:
        """Return the registration id (`endpoint_id`) of the agent session named in `request`.

        An unknown session may have just started, so the running agents are listed again before giving up.
        """
        if request.program is None or request.session_id is None:
            raise InvalidRequest(
                "identify the agent session with either `endpoint_id`, or both `program` and `session_id`",
                field="endpoint_id",
            )
        if request.home is not None:
            self.sessions.add_home(request.program, Path(request.home))
        for age_us in (limits.CHECK_US, 0):
            await self.sessions.scan(age_us)
            if endpoint_id := self.sessions.endpoint_of(request.program, request.session_id):
                return endpoint_id
        raise NotFound(
            "this agent session is not registered for wake-up prompts: run `tessera wake doctor`",
            session_id=request.session_id,
        )

    async def _endpoints(self, request: protocol.Endpoints) -> Fields:
        await self.sessions.scan(age_us=0)
        await self.dispatcher.refresh(request.repo)
        response = await self.run(endpoint_registry.listed, request)
        for endpoint in response["endpoints"]:
            session = self.sessions.of_endpoint(endpoint["endpoint_id"])
            endpoint["session"] = None if session is None else session.name
            if session is not None and session.status != "unknown":
                endpoint["activity"] = session.status
        return response

    async def _sessions(self, request: protocol.Sessions) -> Fields:
        await self.sessions.scan(age_us=0)
        return {"sessions": self.sessions.to_json()}

    async def _send(self, request: protocol.Send) -> Fields:
        metadata = admission.check_sizes(request)
        await self.run_blocking(self._check_repos, request)
        await self.dispatcher.refresh(request.target_repo)
        try:
            response = await self.run_blocking(self._admit, request, metadata)
        except Unavailable:  # An agent may have started since the last scan.
            await self.dispatcher.refresh(request.target_repo, age_us=0)
            try:
                response = await self.run_blocking(self._admit, request, metadata)
            except Unavailable as error:
                if troubles := self.sessions.troubles(request.target_repo):
                    raise Unavailable(f"{error.detail} {troubles}", **error.extra) from error
                raise
        if response["rebound"] or not response["deduplicated"]:
            self.work_pending.set()
        return response

    def _check_repos(self, request: protocol.Send) -> None:
        self.registry.require(request.target_repo)
        if request.provenance != "local":
            self.registry.require_sender(request.sender_repo)

    def _admit(self, request: protocol.Send, metadata: str) -> Fields:
        """Store a wake-up prompt, and append it to `capture.jsonl`, the log for `tessera wake replay`."""
        response = self.store.run(admission.send, request, metadata)
        if not response["deduplicated"]:
            self.runtime.crash_point("wake.capture")
            self._update_capture_file()
        return response

    def _update_capture_file(self) -> None:
        """Append to `capture.jsonl` any stored wake-up prompts that the file lacks.

        A write error does not block delivery. It is logged, and the next send tries again.
        """
        try:
            if self._captured is None:
                self.capture.end_line()
                self._captured = self.store.run(newest_known, self.capture.newest_first())
            while rows := self.store.run(missing, self._captured):
                self.capture.append(rows)
                self._captured = rows[-1].seq
                if len(rows) < PAGE:
                    break
        except OSError as error:
            log.warning("cannot write the capture file %s: %s", self.capture.path, error.strerror)

    async def _retry(self, request: protocol.Retry) -> Fields:
        response = await self.run(admission.retry, request)
        self.work_pending.set()
        return response

    async def _stats(self, request: protocol.Stats) -> Fields:
        uptime_s = (self.runtime.elapsed_us() - self._started_us) // 1_000_000
        counted = await self.run(queries.stats)
        return counted | {"db_bytes": await self.run_blocking(self.store.bytes), "uptime_s": uptime_s}


def _repos_with_endpoints(tx: Transaction) -> set[str]:
    return {repo for row in tx.all("open_endpoints") for repo in row.repo_names}
