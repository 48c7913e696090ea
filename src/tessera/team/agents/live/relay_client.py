"""The worker's connection to the relay, which passes messages to and from a sandboxed agent.

The relay runs inside the sandbox, where a malicious agent could take it over. Every response is therefore
validated and limited in size and time.

The worker is the side that listens. If it connected instead, the agent could replace the socket with a link
and make the worker connect to something outside the sandbox.
"""

from __future__ import annotations

import socket
import threading
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.system.socket_paths import socket_address
from tessera.team.agents.live import launch, relay
from tessera.team.agents.live.activity import Activity, Events, Screen
from tessera.team.agents.live.inbox import NO_CONVERSATION

RESPONSE_SECONDS: Final = 60.0
RESPONSE_BYTES_MAX: Final = 4 * 2**20
REASON_CHARS_MAX: Final = 200


class RelayError(Exception):
    """The helper process in an agent's sandbox has exited, timed out or sent an invalid response.

    The connection to it is closed.
    """


class RelayClient:
    """A client for monitoring and prompting a sandboxed agent, through a helper process in the sandbox.

    Call `close` when done.
    """

    def __init__(self, address: Path, runtime: Runtime) -> None:
        """Open a Unix socket at `address`, to which the helper process in the agent's sandbox will connect.

        The socket's directory must be readable from the sandbox, but not writable.
        """
        self._address = address
        self._runtime = runtime
        self._lock = threading.Lock()
        self._connection: socket.socket | None = None
        address.unlink(missing_ok=True)
        self._listener = socket.socket(socket.AF_UNIX)
        with socket_address(address) as alias:
            self._listener.bind(alias)
        self._listener.listen()
        self._listener.setblocking(False)

    def command(self, program: str, output: Path, argv: Sequence[str]) -> list[str]:
        """Return the command that starts the relay (Tessera's helper in the sandbox), which runs `argv`."""
        return [*launch.module_command(relay.__name__), str(self._address), str(output), program, *argv]

    def poll(self, screen: Screen, search: bool) -> Activity:
        """Return the agent's current activity. Raise `RelayError` if the relay process fails."""
        if not self._accept():
            return Activity()
        report = self._call(relay.Poll(search, screen.title(), screen.is_drawn()), relay.Report)
        converted = {"tokens": Counter(report.tokens), "events": Events(report.events)}
        return Activity(**msgspec.structs.asdict(report) | converted)

    def deliver(self, wake: str, message: str) -> str | None:
        """Send `message` to the agent as a wake-up prompt with the id `wake`.

        Return None on success, or the reason for the failure.
        """
        try:
            reason: str | None = (
                self._call(relay.Deliver(wake, message), str | None) if self._accept() else NO_CONVERSATION
            )
        except RelayError as error:
            return str(error)
        return reason and repr(reason[:REASON_CHARS_MAX])

    def close(self) -> None:
        """Close the connection, which also interrupts a call in another thread."""
        self._listener.close()
        if self._connection is not None:
            with suppress(OSError):
                self._connection.shutdown(socket.SHUT_RDWR)
            self._connection.close()

    def _accept(self) -> bool:
        """Accept the connection from the helper process in the sandbox. Return True once it is connected.

        Only the first connection is accepted. The helper connects before it starts the agent, so the agent
        cannot impersonate the helper.
        """
        with self._lock, suppress(OSError):
            if self._connection is None:
                self._connection = self._listener.accept()[0]
                self._listener.close()
        return self._connection is not None

    def _call(self, request: object, response_type: Any) -> Any:
        assert self._connection is not None
        with self._lock:
            try:
                self._connection.settimeout(RESPONSE_SECONDS)
                self._connection.sendall(msgspec.json.encode(request) + b"\n")
                return msgspec.json.decode(self._receive(self._connection), type=response_type)
            except (OSError, ValueError, RecursionError, msgspec.DecodeError) as error:
                self.close()
                raise RelayError(f"lost the connection to the session's sandbox: {error}") from error

    def _receive(self, connection: socket.socket) -> bytearray:
        deadline_us = self._runtime.elapsed_us() + RESPONSE_SECONDS * SECOND_US
        line = bytearray()
        while not line.endswith(b"\n"):
            if len(line) > RESPONSE_BYTES_MAX or self._runtime.elapsed_us() > deadline_us:
                raise OSError(
                    f"the sandboxed agent's helper process took more than {RESPONSE_SECONDS:g} seconds to"
                    f" respond, or sent more than {RESPONSE_BYTES_MAX // 2**20} MiB"
                )
            data = connection.recv(2**16)
            if not data:
                raise OSError("the process that passes messages to and from the agent has exited")
            line += data
        return line
