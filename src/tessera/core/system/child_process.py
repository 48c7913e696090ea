"""Run child processes that never outlive the current process, and restart those that must keep running.

Each child leads its own process group. A small watchdog process kills the group if the current process dies.
It learns the group's id just after the child has started, so a kill in between misses the child.
`SupervisedProcess` closes that gap for programs that never end by themselves.

Signals are sent to a process group by its id, which the system can reuse once the group's leader is reaped.
To avoid signalling an unrelated group, cleanup always happens in this order: wait without reaping, signal the
group, stop the watchdog, reap.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from concurrent.futures import Future, wait
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any, Final

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime

Stream = int | IO[Any] | None  # a file, `subprocess.PIPE`, `subprocess.DEVNULL`, or None to inherit
# Reads the process group id, then waits for end of input, which means that the parent has exited.
_WATCH: Final = """trap '' HUP INT TERM; read -r group && { read -r more; kill -s KILL -- "-$group"; }"""
FINISH: Final = signal.SIGUSR1  # stop claiming, and exit when the running tasks are done
BACKOFF_SECONDS_MAX: Final = 60.0  # between two starts of a process that keeps exiting
# Becomes the program once a byte arrives, or exits if the parent has died before its watchdog knew the child.
# A shell would be quicker, but drops environment variables whose names are not identifiers.
_GATE: Final = """
import os, sys
if os.read(gate := int(sys.argv[1]), 1):
    os.close(gate)
    os.execvp(sys.argv[2], sys.argv[2:])
"""


class ChildProcess:
    """A process that leads its own session and process group.

    The group is killed when the process is reaped, when the `with` block ends, and when the current process
    exits, even on SIGKILL. All methods are thread-safe.
    """

    def __init__(
        self,
        argv: Sequence[str],
        *,
        env: Mapping[str, str] | None = None,
        cwd: Path | str | None = None,
        stdin: Stream = subprocess.DEVNULL,
        stdout: Stream = None,
        stderr: Stream = None,
        pass_fds: Sequence[int] = (),
    ) -> None:
        """Start the process. `env` replaces the environment. Raise `OSError` if the process cannot start."""
        self._watchdog = _Watchdog()
        try:
            self._process = subprocess.Popen(  # noqa: S603 - runs the caller's command by design
                argv,
                env=env,
                cwd=cwd,
                stdin=stdin,
                stdout=stdout,
                stderr=stderr,
                pass_fds=pass_fds,
                start_new_session=True,
            )
        except BaseException:
            self._watchdog.stop()
            raise
        self.pid = self._process.pid  # also the id of the process group
        self._reaping = threading.RLock()
        self._is_reaped = False
        self._reading: asyncio.ReadTransport | None = None
        self._writing: asyncio.WriteTransport | None = None
        self._exit: Future[int | None] = Future()
        self._exit.set_running_or_notify_cancel()  # a cancelled waiter must not cancel it for the others
        try:
            self._watchdog.watch(self.pid)
            threading.Thread(target=self._watch_exit, name="tessera-child-exit", daemon=True).start()
        except BaseException:
            self.reap()
            raise

    def __enter__(self) -> ChildProcess:
        return self

    def __exit__(self, *_: object) -> None:
        self.reap()

    def has_exited(self) -> bool:
        """Return True if the process has exited. Other processes in its group may still be running."""
        return self._is_reaped or self._exit.done()

    def wait(self, timeout: float | None = None) -> bool:
        """Wait for the process to exit, without reaping it. Return False after `timeout` seconds."""
        return bool(wait([self._exit], timeout).done)

    async def wait_async(self, seconds: float | None = None) -> bool:
        """Wait for the process to exit, without reaping it or blocking the loop. Return False on timeout."""
        exited = asyncio.wrap_future(self._exit)
        try:
            await asyncio.wait([exited], timeout=seconds)
        finally:
            exited.cancel()
        return self.has_exited()

    def exit_code(self) -> int:
        """Wait for the process to exit and return its exit code, without affecting the rest of its group."""
        code = self._exit.result()
        return self._process.wait() if code is None else code

    def signal(self, number: int, *, group: bool = True) -> None:
        """Send a signal to the whole process group, or only to its leader. Do nothing after `reap`."""
        with self._reaping, suppress(ProcessLookupError, PermissionError):
            if not self._is_reaped:
                send = os.killpg if group else os.kill
                send(self.pid, number)

    def reap(self) -> int:
        """Kill every process left in the group, and return the exit code. Safe to call more than once.

        If a signal ended the process, the exit code is the negated signal number.
        """
        with self._reaping:
            self.signal(signal.SIGKILL)
            self._is_reaped = True
            self._watchdog.stop()
        return self._process.wait()

    def stop(self, grace_seconds: float) -> int:
        """Send SIGTERM to the child's process group, wait up to `grace_seconds`, and `reap` the child."""
        with self:
            self.signal(signal.SIGTERM)
            self.wait(grace_seconds)
        return self.reap()

    async def stop_async(self, grace_seconds: float) -> int:
        """Send SIGTERM to the group, wait up to `grace_seconds` without blocking, and `reap` the process.

        If this coroutine is cancelled while it waits, the group is killed immediately.
        """
        with self:
            self.signal(signal.SIGTERM)
            await self.wait_async(grace_seconds)
        return self.reap()

    async def streams(self, limit: int = 2**16) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Return a reader for stdout and a writer for stdin, which must both be `subprocess.PIPE`.

        `limit` is the longest line that can be read, in bytes. Call `close_streams` when done.
        """
        loop = asyncio.get_running_loop()
        reader = asyncio.StreamReader(limit)
        self._reading, _ = await loop.connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(reader), self._process.stdout
        )
        self._writing, protocol = await loop.connect_write_pipe(
            lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader()), self._process.stdin
        )
        return reader, asyncio.StreamWriter(self._writing, protocol, None, loop)

    def close_streams(self) -> None:
        """Close the pipes that `streams()` opened, discarding unsent data.

        Call this in the event loop's thread.
        """
        if self._reading is not None:
            self._reading.close()
        if self._writing is not None and (
            not self._writing.is_closing() or self._writing.get_write_buffer_size()
        ):
            self._writing.abort()
        self._reading = self._writing = None

    def _watch_exit(self) -> None:
        code = None
        if hasattr(os, "waitid"):
            with suppress(ChildProcessError):  # already reaped, so it has exited
                if status := os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOWAIT):
                    code = status.si_status if status.si_code == os.CLD_EXITED else -status.si_status
        else:  # such a platform cannot wait without reaping
            code = self._process.wait()
        self._exit.set_result(code)


class _Watchdog:
    """A process that kills a process group when the current process exits.

    The watchdog waits for a pipe to close. Only the current process holds the pipe's write end, so the kernel
    closes the pipe even after SIGKILL or a crash. The watchdog runs in its own session, so signals to the
    current process or to the group do not affect it.
    """

    def __init__(self) -> None:
        self._process = subprocess.Popen(  # noqa: S603 - the script is a constant
            ["/bin/sh", "-c", _WATCH],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
            bufsize=0,
        )

    def watch(self, group: int) -> None:
        """Tell the watchdog which process group to kill. Raise `OSError` if the watchdog has exited."""
        assert self._process.stdin is not None
        self._process.stdin.write(b"%d\n" % group)

    def stop(self) -> None:
        """Stop the watchdog without killing the process group."""
        self._process.kill()
        self._process.wait()
        assert self._process.stdin is not None
        self._process.stdin.close()


class SupervisedProcess:
    """A child process that is restarted with exponential backoff whenever it exits.

    The backoff is reset once the child has run for `backoff_seconds_max`. The child is killed if this process
    dies.

    Attributes:
        code: The child's last exit code, or None.
    """

    def __init__(
        self,
        name: str,
        argv: Sequence[str],
        env: Mapping[str, str],
        runtime: Runtime,
        stdin: bytes = b"",
        *,
        backoff_seconds_max: float = BACKOFF_SECONDS_MAX,
    ) -> None:
        self.name = name
        self.code: int | None = None
        self._backoff_seconds_max = backoff_seconds_max
        self._argv = argv
        self._env = env
        self._runtime = runtime
        self._stdin = stdin
        self._process: ChildProcess | None = None
        self._started_us = 0
        self._start_at_us = 0
        self._is_finishing = False
        self._backoff_seconds = 1.0

    @property
    def is_running(self) -> bool:
        """True if the child process has been started and has not yet been seen to exit."""
        return self._process is not None

    @property
    def pid(self) -> int | None:
        """The child's process id, or None while it is not running."""
        return None if self._process is None else self._process.pid

    @property
    def has_ended(self) -> bool:
        """True if the child process has exited and will not be restarted."""
        return self._is_finishing and self._process is None

    def start_if_due(self) -> None:
        """Start the process if it is not running and its restart delay has passed.

        After `finish` has been called, the process is never started again.
        """
        now_us = self._runtime.elapsed_us()
        if self._process is None and now_us >= self._start_at_us and not self._is_finishing:
            reading, writing = os.pipe()
            argv = (sys.executable, "-P", "-S", "-c", _GATE, str(reading), *self._argv)
            with open(reading, "rb"), open(writing, "wb") as gate, _readable(self._stdin) as stdin:
                self._process = ChildProcess(argv, env=self._env, stdin=stdin, pass_fds=[reading])
                gate.write(b"\n")
            self._started_us = now_us

    def has_exited(self, say: Callable[[str], object], final_codes: Container[int] = ()) -> bool:
        """Return True if the process has exited since the last call.

        If so, also schedule its restart, unless its exit code is one of `final_codes`.
        """
        if self._process is None or not self._process.has_exited():
            return False
        self.code = self._process.reap()
        self._process = None
        self._is_finishing |= self.code in final_codes
        now_us = self._runtime.elapsed_us()
        if now_us - self._started_us > self._backoff_seconds_max * SECOND_US:
            self._backoff_seconds = 1.0
        if not self._is_finishing:
            say(f"{self.name} exited with code {self.code}; restarting it in {self._backoff_seconds:.0f} s")
        self._start_at_us = now_us + int(self._backoff_seconds * SECOND_US)
        self._backoff_seconds = min(2 * self._backoff_seconds, self._backoff_seconds_max)
        return True

    def finish(self, number: int = FINISH) -> None:
        """Send the process a signal that asks it to exit. It will not be restarted."""
        if self._process is not None:
            self._process.signal(number, group=False)
        self._is_finishing = True

    def wait(self, seconds: float) -> None:
        """Wait for the process to exit, and kill it after `seconds`."""
        if self._process is not None:
            with self._process:
                self._process.wait(seconds)
            self._process = None


@contextmanager
def _readable(content: bytes) -> Iterator[int]:
    """Context manager that yields the descriptor of a temporary file that contains `content`.

    It serves as a child's stdin. A pipe is not used, because writing to it could block.
    """
    with tempfile.TemporaryFile() as file:
        file.write(content)
        file.seek(0)
        yield file.fileno()
