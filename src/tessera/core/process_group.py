"""Kill a child process group when its parent exits, even if the parent crashes or is killed."""

from __future__ import annotations

import subprocess
from typing import Final

# Reads the process group id, then waits for end of input, which means that the parent has exited.
_WATCH: Final = """trap '' HUP INT TERM; read -r group && { read -r more; kill -s KILL -- "-$group"; }"""


class Watchdog:
    """A watchdog process that kills a process group when the current process exits.

    The watchdog waits for a pipe to close. Only the current process holds the pipe's write end, so the kernel
    closes the pipe even after SIGKILL or a crash. The watchdog runs in its own session, so signals to the
    current process or to the group do not affect it. A newly started group is unprotected until `hold` is
    called.
    """

    def __init__(self) -> None:
        """Start the watchdog. Raises `OSError` if no process can be started."""
        self._watcher = subprocess.Popen(  # noqa: S603 - the script is a constant
            ["/bin/sh", "-c", _WATCH],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
            bufsize=0,
        )

    def hold(self, group: int) -> None:
        """Tell the watchdog which process group to kill. Raises `OSError` if the watchdog has exited."""
        assert self._watcher.stdin is not None
        self._watcher.stdin.write(b"%d\n" % group)

    def stop_watching(self) -> None:
        """Stop the watchdog without killing the process group.

        Call this before reaping the group's leader. Once the leader is reaped, an unrelated group could reuse
        the group id.
        """
        self._watcher.kill()
        self._watcher.wait()
        assert self._watcher.stdin is not None
        self._watcher.stdin.close()
