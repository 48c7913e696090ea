"""The kinds of endpoint: the transports that deliver a wake-up prompt to an agent.

Each kind implements `Endpoint`:

- `SessionEndpoint` uses the agent program's own socket, queue or server.
- `PtyEndpoint` asks `tessera wake run` to type the prompt into the agent's terminal.
- `HookEndpoint` passes the prompt to a command, such as `codex queue`.
- `FileEndpoint` appends it to a file. This is for tests, and for sandboxed agents that can only read files.
- `TmuxEndpoint`, in `terminals/tmux.py`, pastes it into a tmux pane.

Why: docs/decisions/messages.md#native-channels-first
"""

from __future__ import annotations

import asyncio
import os
import stat
import subprocess
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Final, Protocol

import msgspec

from tessera.core.canonical_json import json_text
from tessera.wake import states
from tessera.wake.limits import HOOK_SECONDS_MAX, LEASE_MS, WRITE_US
from tessera.wake.message_text import frame
from tessera.wake.processes import is_running
from tessera.wake.protocol import INTERRUPT_METADATA
from tessera.wake.sessions.live_sessions import LiveSessions
from tessera.wake.sessions.session import Session
from tessera.wake.storage.deliveries import Delivery
from tessera.wake.storage.rows import EndpointRow, MessageRow

# The stored metadata of a prompt that may interrupt a turn.
INTERRUPTING: Final = json_text(INTERRUPT_METADATA)
READY_SECONDS = 3.0
WRITE_SECONDS = WRITE_US / 1e6
Send = Callable[[dict[str, Any]], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Liveness:
    """Whether a registered agent session is reachable. If not, `reason` says why."""

    state: str
    reason: str | None = None


ALIVE = Liveness(states.LIVE)


class Gate(Protocol):
    """Checks before each step that a delivery attempt still holds its lease and may continue."""

    async def typing(self) -> bool:
        """Call just before writing a prompt to the agent's session, to record that writing has begun.

        If this returns False, do not write: the delivery was called off, for example by a timeout.
        """

    async def typed(self) -> bool:
        """Call just after writing a prompt to the agent's session, to record that the text is there.

        If this returns False, do not press Enter: the delivery was called off, for example by a timeout.
        """

    def late(self) -> bool:
        """Return True if the delivery is almost out of time, so nothing more may be sent to the agent."""


class Endpoint(Protocol):
    """A destination for wake-up prompts, such as an agent's terminal, a command or a file."""

    async def identify(self) -> Liveness:
        """Check that the registered terminal, process or file still exists and has not been replaced."""

    async def ready(self, message: MessageRow) -> str | None:
        """Return why the agent cannot receive the wake-up prompt `message` now, or None if it can.

        Asking does not use up a delivery attempt.
        """

    async def write(self, delivery: Delivery, gate: Gate) -> states.Result:
        """Make one attempt to deliver a wake-up prompt to the agent."""


async def owner_liveness(row: EndpointRow) -> Liveness:
    """Report an agent session as live while the process `row.owner_pid` is still running.

    A session that was registered without a process id always counts as live.
    """
    if row.owner_pid is None:
        return ALIVE
    is_alive = await asyncio.to_thread(is_running, row.owner_pid, row.owner_start)
    return ALIVE if is_alive else Liveness(states.GONE, "owner_ended")


class SessionEndpoint:
    """Delivers wake-up prompts through an agent program's own API instead of its terminal.

    When such an API is available, it is used even if the user registered the agent's terminal for typing.

    A prompt is sent only while the session is idle, so that it starts a new agent turn. Until then the prompt
    stays in the durable store, where it cannot be lost if the agent program exits. A prompt that the session
    may already have received is never sent again. Only an interrupt is also sent during a turn.
    """

    def __init__(self, row: EndpointRow, session: Session | None, sessions: LiveSessions) -> None:
        self._row = row
        self._session = session
        self._sessions = sessions

    async def identify(self) -> Liveness:
        """Check whether the agent's session still exists.

        The result is one of:

        - `live`: the session is among the running sessions that were last discovered.
        - `gone`: the agent's process has exited.
        - `stale`: the session cannot be found for now, but may return.
        """
        if self._session is not None:
            return ALIVE
        liveness = await owner_liveness(self._row)
        return liveness if liveness.state in states.ENDED else Liveness(states.STALE, "session_not_found")

    async def ready(self, message: MessageRow) -> str | None:
        """Return None if the session can receive a wake-up prompt now, or else the reason why it cannot.

        A session whose status is unknown counts as idle.
        """
        session = await self._current()
        if session is None:
            return "session_not_found"
        if session.trouble:
            return session.trouble
        if session.status == "busy" and message.metadata == INTERRUPTING:
            return None
        return {"busy": states.BUSY, "blocked": states.BLOCKED}.get(session.status)

    async def write(self, delivery: Delivery, gate: Gate) -> states.Result:
        """Send a wake-up prompt to the session, unless an earlier attempt may have delivered it."""
        message = delivery.message
        session = await self._current()
        if session is None:
            return states.Result(states.NOT_READY, "session_not_found")
        program = self._sessions.programs[session.program]
        if delivery.handed_before:
            return states.Result(states.WRITTEN, "already_queued")
        if message.total_attempts > 1 and await program.taken(session, [message.message_id]):
            return states.Result(states.WRITTEN, "already_queued")
        if not await gate.typing() or gate.late():
            return states.Result(states.NOT_READY, "lease_lost")
        # The transcript acknowledges the wake. A shell command would stop the agent at a permission prompt.
        text = frame(message.message_id, message.sender_repo, message.body, asks=False)
        send = program.interrupt if message.metadata == INTERRUPTING else program.deliver
        result = await send(session, message.message_id, text)
        if result.outcome == states.WRITTEN:
            await gate.typed()
        return result

    async def _current(self) -> Session | None:
        return None if self._session is None else await self._sessions.refreshed(self._session)


class WrapperConnection:
    """The service's connection to one `wake run` process (a wrapper).

    Responses are matched to requests by key.
    """

    def __init__(self, send: Send) -> None:
        self._send = send
        self._waiting: dict[str, asyncio.Future[dict[str, Any]]] = {}

    async def request(self, key: str, payload: dict[str, Any], seconds: float) -> dict[str, Any]:
        """Call the `wake run` process and await its reply. Raises `TimeoutError` or `ConnectionError`."""
        response: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        self._waiting[key] = response
        try:
            await self._send(payload)
            async with asyncio.timeout(seconds):
                return await response
        finally:
            self._waiting.pop(key, None)

    def resolve(self, key: str, response: dict[str, Any]) -> None:
        """Complete the request with this key. A response that matches no request is dropped."""
        waiting = self._waiting.get(key)
        if waiting is not None and not waiting.done():
            waiting.set_result(response)

    def close(self) -> None:
        """Fail all pending requests, because the connection has closed."""
        for waiting in self._waiting.values():
            if not waiting.done():
                waiting.set_exception(ConnectionError("the wrapper disconnected"))


class PtyEndpoint:
    """Delivers wake-up prompts through the `tessera wake run` process that started the agent.

    That process, called the wrapper, runs the agent in a pseudo-terminal (pty) and sees all of its input and
    output. It types a prompt only if that is safe.
    """

    def __init__(self, row: EndpointRow, wrappers: dict[str, WrapperConnection]) -> None:
        self._endpoint_id = row.endpoint_id
        self._wrappers = wrappers

    async def identify(self) -> Liveness:
        """Check that the agent's session is alive, meaning that its `wake run` process is connected."""
        return ALIVE if self._endpoint_id in self._wrappers else Liveness(states.STALE, "not_connected")

    async def ready(self, message: MessageRow) -> str | None:
        """Ask the `wake run` process whether it can type a wake-up prompt into its terminal now.

        Return None if so, or else the reason why not.
        """
        wrapper = self._wrappers.get(self._endpoint_id)
        if wrapper is None:
            return "not_connected"
        payload = {"event": "look", "message_id": message.message_id}
        try:
            response = await wrapper.request(message.message_id, payload, READY_SECONDS)
        except (TimeoutError, ConnectionError) as error:
            return f"wrapper_silent: {type(error).__name__}"
        reason = response.get("reason")
        return None if reason is None else str(reason)

    async def write(self, delivery: Delivery, gate: Gate) -> states.Result:
        """Ask `tessera wake run` to type a prompt into the agent's terminal, and return the outcome."""
        wrapper = self._wrappers.get(self._endpoint_id)
        message = delivery.message
        if wrapper is None:
            return states.Result(states.LOST, "not_connected")
        if not await gate.typing() or gate.late():
            return states.Result(states.NOT_READY, "lease_lost")
        payload = {
            "event": "inject",
            "message_id": message.message_id,
            "lease_id": delivery.lease_id,
            "attempt": message.total_attempts,
            "text": delivery.framed(),
            "within_ms": min(LEASE_MS, WRITE_US // 1_000),
        }
        try:
            response = await wrapper.request(delivery.lease_id, payload, WRITE_SECONDS)
        except (TimeoutError, ConnectionError) as error:
            return states.Result(states.STAGED, f"wrapper_silent: {type(error).__name__}")
        outcome = response.get("outcome")
        if outcome not in states.OUTCOMES:
            return states.Result(states.STAGED, "wrapper_unclear")
        await gate.typed()
        return states.Result(outcome, None if response.get("reason") is None else str(response["reason"]))


class HookTarget(msgspec.Struct, frozen=True):
    """The command to run for each wake-up prompt, without a shell.

    `{text}` and `{id}` in arguments are substituted. Without `{text}`, the text is passed on stdin.
    """

    command: Annotated[list[str], msgspec.Meta(min_length=1, max_length=64)]
    cwd: str | None = None
    environment: dict[str, str] = {}  # Added to the service's own environment.


class HookEndpoint:
    """Delivers each wake-up prompt by running a command, which never disturbs the user's typing."""

    def __init__(self, row: EndpointRow) -> None:
        self._target = msgspec.json.decode(row.target, type=HookTarget)
        self._row = row

    async def identify(self) -> Liveness:
        """Check whether the agent's process is still running. With no known process, report `live`."""
        return await owner_liveness(self._row)

    async def ready(self, message: MessageRow) -> str | None:
        """Return None, meaning that there is no reason to delay `message`.

        If the agent is busy, its own input queue keeps the text until the agent can read it.
        """
        return None

    async def write(self, delivery: Delivery, gate: Gate) -> states.Result:
        """Pass a wake-up prompt to the user's delivery command. Exit code 0 means delivered.

        If the command accepted the prompt in an earlier attempt, it is not run again, and this attempt
        succeeds.
        """
        message = delivery.message
        if delivery.typed_before and delivery.written_before:
            return states.Result(states.WRITTEN, "already_queued")
        text = frame(message.message_id, message.sender_repo, message.body)
        if not await gate.typing() or gate.late():
            return states.Result(states.NOT_READY, "lease_lost")
        failure = await asyncio.to_thread(self._run, message.message_id, text)
        if failure is not None:
            return states.Result(states.STAGED, failure)
        return await _record_written(gate)

    def _run(self, message_id: str, text: str) -> str | None:
        argv = [arg.replace("{text}", text).replace("{id}", message_id) for arg in self._target.command]
        stdin = None if any("{text}" in arg for arg in self._target.command) else text.encode()
        try:
            completed = subprocess.run(  # noqa: S603 - the command that the user registered
                argv,
                input=stdin,
                stdin=subprocess.DEVNULL if stdin is None else None,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                timeout=HOOK_SECONDS_MAX,
                cwd=self._target.cwd,
                env=os.environ | self._target.environment,
                check=False,
            )
        except subprocess.TimeoutExpired:
            return "command_timeout"
        except OSError as error:
            return f"command_not_run: {error.strerror}"
        if completed.returncode == 0:
            return None
        return (
            f"command_exit_{completed.returncode}: {completed.stderr.decode(errors='replace').strip()[:100]}"
        )


class FileTarget(msgspec.Struct, frozen=True):
    """The path of the file to which wake-up prompts are appended."""

    path: str


class FileEndpoint:
    """Delivers each wake-up prompt by appending its text to a file and syncing the file."""

    def __init__(self, row: EndpointRow) -> None:
        self._path = Path(msgspec.json.decode(row.target, type=FileTarget).path)

    async def identify(self) -> Liveness:
        """Check whether wake-up prompts can be appended to the file.

        The file does not have to exist yet, but its directory does.
        """
        try:
            status = self._path.lstat()
        except FileNotFoundError:
            return ALIVE if self._path.parent.is_dir() else Liveness(states.STALE, "folder_missing")
        except OSError as error:
            return Liveness(states.STALE, f"cannot look at it: {error.strerror}")
        return ALIVE if stat.S_ISREG(status.st_mode) else Liveness(states.GONE, "not_a_file")

    async def ready(self, message: MessageRow) -> str | None:
        """Return None, because a file is always ready."""
        return None

    async def write(self, delivery: Delivery, gate: Gate) -> states.Result:
        """Append the wake-up prompt's text to the file."""
        if not await gate.typing() or gate.late():
            return states.Result(states.NOT_READY, "lease_lost")
        try:
            await asyncio.to_thread(self._append, delivery.framed().encode() + b"\n")
        except OSError as error:
            return states.Result(states.STAGED, f"cannot append: {error.strerror}")
        return await _record_written(gate)

    def _append(self, data: bytes) -> None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW | os.O_NONBLOCK
        descriptor = os.open(self._path, flags, 0o600)
        try:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                raise OSError(0, "the destination is not a regular file")
            while data:
                data = data[os.write(descriptor, data) :]
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


async def _record_written(gate: Gate) -> states.Result:
    """Record that the text has been written. The attempt succeeds only if it still holds its lease."""
    if await gate.typed():
        return states.Result(states.WRITTEN)
    return states.Result(states.STAGED, "lease_lost")
