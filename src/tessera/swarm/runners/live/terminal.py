"""The terminal of a live session: a private tmux server that exits with this process."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tessera.core.child_process import ChildProcess
from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime
from tessera.swarm.workspace import strays
from tessera.swarm.workspace.launcher import Launcher
from tessera.wake.processes import started

POLL_SECONDS: Final = 0.05
TMUX_VARIABLES: Final = ("TMUX", "TMUX_PANE")  # these identify the tmux session that the user is in
_BORDER: Final = " \u2502\u2503"
_CONFIG: Final = """\
set -g remain-on-exit on
set -g mouse on
set -g history-limit 20000
set -s escape-time 10
set -g status-left-length 60
set -g status-right-length 60
set -g status-right "F12 or Ctrl-b d: detach (the agent keeps running) "
bind -n F12 detach-client
"""


class Terminal:
    """Runs one program in a detached tmux session."""

    def __init__(self, directory: Path, runtime: Runtime) -> None:
        """`directory` holds the socket, so it must be private and have a short path."""
        self.socket = directory / "tmux"
        self.pid = 0  # of the shell that waits for the program
        self._directory = directory
        self._quit_marker = directory / "quit"
        self._runtime = runtime
        self._server: ChildProcess | None = None
        self._start_time: str | None = None

    def start(
        self,
        name: str,
        command: Sequence[str],
        launcher: Launcher,
        env: Mapping[str, str],
        unset: Sequence[str],
    ) -> None:
        """Start the server and the program, with the variables in `env` and without those in `unset`.

        Raise `InvalidRequest` if tmux does not work.
        """
        config, script = self._directory / "tmux.conf", self._directory / "start"
        config.write_text(_CONFIG)
        directory, marker = shlex.quote(str(launcher.worktree.path)), shlex.quote(str(self._quit_marker))
        script.write_text(f"cd {directory} && {shlex.join(command)} && : > {marker}\n")
        self._quit_marker.unlink(missing_ok=True)
        self.socket.unlink(missing_ok=True)
        removals = [word for variable in (*TMUX_VARIABLES, *unset) for word in ("-u", variable)]
        self._server = server = launcher.start(
            ["env", *removals, "tmux", "-u", "-D", "-S", str(self.socket), "-f", str(config)],
            env=env,
            stdout=subprocess.DEVNULL,
        )
        while not server.has_exited() and not self._tmux("show-options", "-s", "escape-time"):
            self._runtime.sleep(POLL_SECONDS)
        size = ("-x", "160", "-y", "48")
        # Tmux gives a session the PATH of the client that creates it, not that of the server.
        path = f"PATH={launcher.environment(env).get('PATH', '')}"
        pid = self._tmux(
            "new-session", "-dEP", "-s", name, *size, "-F", "#{pane_pid}", "env", path, "/bin/sh", str(script)
        )
        if not pid.isdigit():
            raise InvalidRequest("tmux did not start: a live session needs version 3.2 or newer")
        self.pid = int(pid)
        self._start_time = started(self.pid)

    @property
    def is_running(self) -> bool:
        """True if both the server and the program are running."""
        if self._server is None or self._server.has_exited():
            return False
        return self._start_time is not None and started(self.pid) == self._start_time

    def has_quit(self) -> bool:
        """Return True if the program exited with code 0, as it does when the user quits it."""
        return self._quit_marker.exists()

    def title(self) -> str:
        """Return the terminal title that the program has set."""
        return self._tmux("display-message", "-p", "#{pane_title}")

    def is_drawn(self) -> bool:
        """Return True if the screen has more than one line of text."""
        return "\n" in self.last_lines(2)

    def last_lines(self, count: int) -> str:
        """Return the last `count` lines on the screen that contain text."""
        lines = self._tmux("capture-pane", "-p", "-S", "-5").splitlines()
        return "\n".join([line.strip(_BORDER) for line in lines if any(map(str.isalnum, line))][-count:])

    def close(self) -> None:
        """Stop the server, which sends SIGHUP to the program."""
        server, self._server = self._server, None
        if server is not None:
            server.stop(strays.GRACE_SECONDS)

    def _tmux(self, *args: str) -> str:
        """Run a tmux command and return its output, which is empty if the server is not running."""
        return subprocess.run(  # noqa: S603
            ["tmux", "-u", "-N", "-S", str(self.socket), *args],  # noqa: S607
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
        ).stdout.strip()
