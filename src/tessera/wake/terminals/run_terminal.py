"""`tessera wake run`, which runs an agent in a pseudo-terminal and types wake-up prompts into it.

The wake service sends the prompts over a connection that stays open. Its `look` event asks whether a prompt
could be typed now, and its `inject` event asks to type one. `keyboard.py` makes those decisions, and this
module does the I/O.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import select
import signal
import socket
import struct
import sys
import termios
import tty
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from tessera.core.runtime import Runtime
from tessera.wake import protocol
from tessera.wake.client import ENDPOINT_VARIABLE, Client, request_line
from tessera.wake.errors import EndpointGone, Forbidden, NotFound, WakeError
from tessera.wake.limits import HEARTBEAT_SECONDS
from tessera.wake.processes import started
from tessera.wake.terminals import foreground
from tessera.wake.terminals.keyboard import Display, Ended, Keyboard

READ_BYTES: Final = 65_536
TICK_SECONDS: Final = 0.02  # Poll interval while a wake is being typed.
IDLE_SECONDS: Final = 1.0
RECONNECT_US: Final = 2_000_000  # Delay between connection attempts.


class ServiceConnection:
    """The connection from a `wake run` process to the wake service. It reconnects automatically."""

    def __init__(self, client: Client, fields: dict[str, Any], runtime: Runtime) -> None:
        self._client = client
        self._fields = fields
        self._runtime = runtime
        self._registered: dict[str, Any] | None = None
        self._reconnect_at_us = 0
        self._heartbeat_at_us = 0
        self._buffer = b""
        self.connection: socket.socket | None = None

    @property
    def endpoint_id(self) -> str | None:
        """The id under which this terminal is registered with the wake service, or None."""
        return self._registered["endpoint_id"] if self._registered else None

    def maintain(self) -> None:
        """Reconnect or send a heartbeat, if either is due."""
        now = self._runtime.elapsed_us()
        if self.connection is None and now >= self._reconnect_at_us:
            self._reconnect_at_us = now + RECONNECT_US
            with contextlib.suppress(WakeError, OSError, ValueError):
                self._connect()
        elif self.connection is not None and now >= self._heartbeat_at_us:
            self._heartbeat_at_us = now + HEARTBEAT_SECONDS * 1_000_000
            self.send({"op": "heartbeat"})

    def _connect(self) -> None:
        if self._registered is None:
            owner = {"pid": os.getpid(), "start": started(os.getpid())}
            self._registered = self._client.call(
                "register", **self._fields, kind="pty", owner=owner, target={"pid": os.getpid()}
            )
        connection = self._client.connect()
        try:
            ids = {name: self._registered[name] for name in ("endpoint_id", "resume_token")}
            connection.sendall(request_line("attach", ids))
            with connection.makefile("rb", buffering=0) as lines:  # unbuffered, to read only this line
                received = lines.readline()
            if not received.endswith(b"\n"):
                raise OSError("connection closed")
            response = json.loads(received)
            if not response.get("ok"):
                if response["error"]["code"] in (EndpointGone.code, NotFound.code, Forbidden.code):
                    self._registered = None
                raise OSError("refused")
        except BaseException:
            connection.close()
            raise
        connection.setblocking(False)
        self.connection = connection
        self._buffer = b""

    def receive(self) -> Iterator[dict[str, Any]]:
        """Yield the messages received from the service since the last call."""
        assert self.connection is not None
        try:
            data = self.connection.recv(READ_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            self.drop()
            return
        *lines, self._buffer = (self._buffer + data).split(b"\n")
        for line in lines:
            with contextlib.suppress(WakeError):
                yield protocol.parse(line)

    def send(self, line: dict[str, Any]) -> None:
        """Send a message to the service, dropping the connection on failure."""
        if self.connection is None:
            return
        try:
            self.connection.sendall(protocol.line_of(line))
        except OSError:
            self.drop()

    def drop(self) -> None:
        """Close the connection."""
        if self.connection is not None:
            self.connection.close()
            self.connection = None

    def end(self) -> None:
        """Close the connection and unregister this terminal from the wake service."""
        self.drop()
        if self._registered is not None:
            with contextlib.suppress(WakeError):
                self._client.call(
                    "detach",
                    endpoint_id=self.endpoint_id,
                    reason="ended",
                    resume_token=self._registered["resume_token"],
                )


def run(
    command: Sequence[str],
    client: Client,
    fields: dict[str, Any],
    runtime: Runtime,
    *,
    plain: bool = False,
    allow_shell: bool = False,
) -> int:
    """Run `command` in a pseudo-terminal, and type incoming wake-up prompts into that terminal.

    Return the command's exit code, or 128 plus the signal number if it was killed. The command runs even if
    the wake service is down. Prompts arrive once the service is up.
    """
    display = Display()  # this may fail, so it comes before the command starts
    service = ServiceConnection(client, fields, runtime)
    service.maintain()
    master, slave = os.openpty()
    terminal = os.ttyname(slave)
    pid = os.fork()
    if pid == 0:
        try:
            os.close(master)
            os.login_tty(slave)
            _reset_signals()
            if service.endpoint_id is not None:
                os.environ[ENDPOINT_VARIABLE] = service.endpoint_id
            os.execvp(command[0], list(command))  # noqa: S606 - the user's own command
        except OSError as error:
            os.write(2, f"tessera: cannot run {command[0]}: {error.strerror}\n".encode())
            os._exit(127)
    os.close(slave)
    with raw_terminal(), _signals(pid, master):
        Wrapper(master, terminal, service, runtime, display, plain=plain, allow_shell=allow_shell).loop()
    service.end()
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    return code if code >= 0 else 128 - code


class Wrapper:
    """The I/O loop between the user's terminal, the wrapped agent program and the wake service."""

    def __init__(
        self,
        master: int,
        terminal: str,
        service: ServiceConnection,
        runtime: Runtime,
        display: Display,
        *,
        plain: bool,
        allow_shell: bool,
    ) -> None:
        self._master = master
        self._service = service
        self._runtime = runtime
        self._display = display
        self._keyboard = Keyboard(
            self._display,
            plain=plain,
            allow_shell=allow_shell,
            front=lambda: foreground.why_not(terminal, allow_shell=allow_shell),
            discipline=lambda: foreground.discipline(terminal),
            behind=lambda: bool(select.select([master], [], [], 0)[0]),
        )
        self._unsent_input = b""  # Bytes waiting to be written to the application.
        self._stdin_open = True
        os.set_blocking(master, False)

    def loop(self) -> None:
        """Relay keystrokes, output and wake-up prompts until the agent program closes its terminal."""
        while True:
            self._service.maintain()
            connection = self._service.connection
            reads: list[Any] = [self._master]
            reads += [0] if self._stdin_open else []
            reads += [connection] if connection is not None else []
            wait = TICK_SECONDS if self._keyboard.injection is not None else IDLE_SECONDS
            readable, writable, _ = select.select(
                reads, [self._master] if self._unsent_input else [], [], wait
            )
            if self._master in readable and not self._from_application():
                return
            if 0 in readable:
                self._from_user()
            if connection is not None and connection in readable:
                for message in self._service.receive():
                    self._from_service(message)
            if writable:
                self._write()
            self._advance()

    def _from_application(self) -> bool:
        """Copy the agent's output to the user's terminal. Return False if the agent has closed its own."""
        try:
            data = os.read(self._master, READ_BYTES)
        except BlockingIOError:
            return True
        except OSError:  # EIO: the terminal's last process has exited.
            return False
        rows, columns = termios.tcgetwinsize(self._master)
        self._display.resize(columns or 80, rows or 24)
        self._display.feed(data)
        while data:
            data = data[os.write(1, data) :]
        return True

    def _from_user(self) -> None:
        data = os.read(0, READ_BYTES)
        self._stdin_open = bool(data)
        self._unsent_input += self._keyboard.keys(data, self._runtime.elapsed_us()) if data else b""

    def _from_service(self, message: dict[str, Any]) -> None:
        now = self._runtime.elapsed_us()
        message_id = str(message.get("message_id"))
        if message.get("event") == "look":
            reason = "output_waits" if self._unsent_input else self._keyboard.why_not(message_id, now)
            self._service.send({"op": "look_result", "message_id": message_id, "reason": reason})
        elif message.get("event") == "inject":
            lease_id = str(message["lease_id"])
            text = str(message["text"])
            ended = self._keyboard.begin(message_id, lease_id, text, int(message["within_ms"]), now)
            if ended is not None:
                self._act(ended)

    def _advance(self) -> None:
        action = self._keyboard.step(self._runtime.elapsed_us(), flushed=not self._unsent_input)
        if action is not None:
            self._act(action)

    def _act(self, action: bytes | Ended) -> None:
        if isinstance(action, bytes):
            self._unsent_input += action
            self._write()  # Write immediately, before the application's state changes.
            return
        self._service.send(
            {
                "op": "inject_result",
                "lease_id": action.lease_id,
                "outcome": action.outcome,
                "reason": action.reason,
            }
        )
        if self._keyboard.injection is None:
            self._unsent_input += self._keyboard.release()

    def _write(self) -> None:
        with contextlib.suppress(BlockingIOError):
            self._unsent_input = self._unsent_input[os.write(self._master, self._unsent_input[:1_024]) :]


def _reset_signals() -> None:
    """Make the child process stop ignoring signals, as if it had started in a new terminal.

    If `wake run` starts under `nohup` or with a shell's `&`, it ignores some signals, and the child inherits
    that setting. But the child must respond to SIGHUP from `wake run` and to the user's Ctrl-C.
    """
    for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, signal.SIG_DFL)


@contextlib.contextmanager
def raw_terminal() -> Iterator[None]:
    """Put our own terminal, if any, in raw mode, so that every keystroke reaches the child process."""
    if not os.isatty(0):
        yield
        return
    before = termios.tcgetattr(0)
    tty.setraw(0)
    try:
        yield
    finally:
        termios.tcsetattr(0, termios.TCSADRAIN, before)


@contextlib.contextmanager
def _signals(pid: int, master: int) -> Iterator[None]:
    """Forward window size changes to the command, and send it SIGHUP if this process gets SIGTERM or SIGHUP.

    Under `nohup`, SIGHUP stays ignored.
    """

    def resize(*_: object) -> None:
        if os.isatty(0):
            size = fcntl.ioctl(0, termios.TIOCGWINSZ, struct.pack("HHHH", 0, 0, 0, 0))
            fcntl.ioctl(master, termios.TIOCSWINSZ, size)

    def end(*_: object) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGHUP)

    resize()
    handlers: dict[signal.Signals, Callable[..., None]] = {signal.SIGWINCH: resize, signal.SIGTERM: end}
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        handlers[signal.SIGHUP] = end
    before = {number: signal.signal(number, handler) for number, handler in handlers.items()}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
        sys.stdout.flush()
