"""The terminal of a live session: a tmux server of its own, which ends with this process."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.process_group import Watchdog
from tessera.core.runtime import Runtime
from tessera.wake.processes import started

LOOK_SECONDS: Final = 0.05
_FRAME: Final = " \u2502\u2503"
_SETTINGS: Final = """\
set -g remain-on-exit on
set -g mouse on
set -g history-limit 20000
set -s escape-time 10
set -g status-left-length 60
set -g status-right-length 60
set -g status-right "F12 or Ctrl-b d: leave, and let it go on "
bind -n F12 detach-client
"""


class Terminal:
    """A program in a terminal that nobody has to look at."""

    def __init__(self, folder: Path, runtime: Runtime) -> None:
        """`folder` is private, and takes the socket."""
        self.socket = folder / "tmux"
        self._folder = folder
        self._quit = folder / "quit"
        self._runtime = runtime
        self._running: tuple[subprocess.Popen[bytes], Watchdog] | None = None
        self.pid = 0  # of the shell that waits for the program
        self._started: str | None = None

    def start(self, name: str, command: Sequence[str], cwd: Path, env: Mapping[str, str]) -> None:
        """Start the server, and the program in it. Refuses with `invalid_request` if tmux does not work."""
        settings, script = self._folder / "tmux.conf", self._folder / "start"
        settings.write_text(_SETTINGS)
        script.write_text(
            f"cd {shlex.quote(str(cwd))} && {shlex.join(command)} && : > {shlex.quote(str(self._quit))}\n"
        )
        self._quit.unlink(missing_ok=True)
        self.socket.unlink(missing_ok=True)
        leash = Watchdog()
        server = subprocess.Popen(  # noqa: S603
            ["tmux", "-u", "-D", "-S", str(self.socket), "-f", str(settings)],  # noqa: S607
            cwd=cwd,
            env=outside_of_tmux(env),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            start_new_session=True,
        )
        self._running = server, leash
        leash.hold(server.pid)
        while server.poll() is None and not self._tmux("show-options", "-s", "escape-time"):
            self._runtime.sleep(LOOK_SECONDS)
        size = ("-x", "160", "-y", "48")
        told = self._tmux(
            "new-session", "-dEP", "-s", name, *size, "-F", "#{pane_pid}", "/bin/sh", str(script)
        )
        if not told.isdigit():
            raise InvalidRequest("tmux has not started: a live session needs version 3.2 or newer")
        self.pid = int(told)
        self._started = started(self.pid)

    @property
    def is_running(self) -> bool:
        """Whether the program is there, and its terminal too."""
        if self._running is None or self._running[0].poll() is not None:
            return False
        return self._started is not None and started(self.pid) == self._started

    def has_quit(self) -> bool:
        """Whether the program has ended with exit code 0, as when a person has ended it."""
        return self._quit.exists()

    def title(self) -> str:
        """The title that the program has given its terminal."""
        return self._tmux("display-message", "-p", "#{pane_title}")

    def last_lines(self, count: int) -> str:
        """The last lines of the screen that are not empty."""
        lines = self._tmux("capture-pane", "-p", "-S", "-5").splitlines()
        return "\n".join([line.strip(_FRAME) for line in lines if any(map(str.isalnum, line))][-count:])

    def close(self) -> None:
        """End the server, which hangs up on the program."""
        if self._running is not None:
            (server, leash), self._running = self._running, None
            leash.stop_watching()
            server.terminate()
            server.wait()

    def _tmux(self, *words: str) -> str:
        """What a command prints; nothing if the server is not there."""
        return subprocess.run(  # noqa: S603
            ["tmux", "-u", "-N", "-S", str(self.socket), *words],  # noqa: S607
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
        ).stdout.strip()


def outside_of_tmux(env: Mapping[str, str]) -> dict[str, str]:
    """An environment that names no tmux of the user's."""
    return {name: value for name, value in env.items() if name not in ("TMUX", "TMUX_PANE")}
