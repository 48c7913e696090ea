"""Run a child process in its own process group, which never outlives the current process.

A small watchdog process kills the group if the current process dies. It learns the group's id just after
the child has started, so a kill in between misses the child. `SupervisedProcess` closes that gap for programs
that never end by themselves.

Signals are sent to a process group by its id, which the system can reuse once the group's leader is reaped.
To avoid signalling an unrelated group, cleanup always happens in this order: wait without reaping, signal the
group, stop the watchdog, reap.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, Final

Stream = int | IO[Any] | None  # a file, `subprocess.PIPE`, `subprocess.DEVNULL`, or None to inherit

# Reads the process group id, then waits for end of input, which means that the parent has exited.
_WATCH: Final = """trap '' HUP INT TERM; read -r group && { read -r more; kill -s KILL -- "-$group"; }"""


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
                (os.killpg if group else os.kill)(self.pid, number)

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
