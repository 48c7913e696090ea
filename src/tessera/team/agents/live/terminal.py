"""The terminal of a live session: a private tmux server that exits with this process.

Any process that can connect to a tmux server can make it run commands. The server runs outside the sandbox,
so its socket is kept where no sandboxed agent can reach it. Only the agent program in the tmux pane is
sandboxed.
"""

from __future__ import annotations

import os
import shlex
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.locations.private_state import state_home
from tessera.core.runtime import Runtime
from tessera.core.system.child_process import ChildProcess
from tessera.core.system.temporary_directories import TemporaryDirectory, sweep
from tessera.repository.processes import strays
from tessera.repository.processes.launcher import Launcher
from tessera.wake.processes import started

POLL_SECONDS: Final = 0.05
TMUX_VARIABLES: Final = ("TMUX", "TMUX_PANE")  # these identify the tmux session that the user is in
_BORDER: Final = " \u2502\u2503"
_CONFIG: Final = """\
set -g remain-on-exit on
set -g mouse on
set -g history-limit 20000
set -s escape-time 10
set -gq allow-passthrough off
set -g status-left-length 60
set -g status-right-length 60
set -g status-right "F12 or Ctrl-b d: detach (the agent keeps running) "
bind -n F12 detach-client
"""
# A sandbox ignores SIGHUP, and lives as long as any process in it. Killing its process group ends them all.
_IN_SANDBOX: Final = """\
trap 'kill -s KILL 0' HUP TERM
trap '' INT QUIT
exec 3<&0
{{ {run} || echo "Exit code $?"; }} <&3 3<&- &
wait
kill -s KILL 0
"""
_PREFIX: Final = "terminal."


class Terminal:
    """Runs one program at a time in a detached tmux session. Call `remove` when done."""

    def __init__(self, scratch: Path, runtime: Runtime, *, is_sandboxed: bool) -> None:
        """Choose the directory for tmux's socket and files.

        An unsandboxed agent's terminal uses `scratch`, which must be private and have a short path. A
        sandboxed agent's terminal gets a new directory that the agent cannot see.
        """
        self._hidden: TemporaryDirectory | None = None
        if is_sandboxed:
            state_home().mkdir(parents=True, exist_ok=True)
            sweep(_PREFIX, state_home())
            self._hidden = TemporaryDirectory(_PREFIX, state_home())
        self._directory = scratch if self._hidden is None else self._hidden.path
        self.socket = self._directory / "tmux"
        self.pid = 0  # of the shell that waits for the program
        self._quit_marker = self._directory / "quit"
        self._runtime = runtime
        self._server: ChildProcess | None = None
        self._start_time: str | None = None

    def start(
        self,
        name: str,
        argv: Sequence[str],
        launcher: Launcher,
        env: Mapping[str, str],
        unset: Sequence[str],
    ) -> None:
        """Start tmux and run `argv` in it, with the variables in `env` and without those in `unset`.

        Raises:
            InvalidRequest: tmux does not work.
            OSError: The launcher cannot run the program.
        """
        server = self._start_server(launcher.without_tokens(os.environ))
        terminal_env = {"TERM": self._tmux("show-options", "-gv", "default-terminal"), "TERM_PROGRAM": "tmux"}
        if self._hidden is None:
            terminal_env |= {"TMUX": f"{self.socket},{server.pid},0", "TMUX_PANE": "%0"}
        command = launcher.command(argv, {**terminal_env, **env})
        variables = {key: value for key, value in command.env.items() if key not in unset}
        script = self._write_script(command.argv, variables, launcher.worktree.path)
        self._quit_marker.unlink(missing_ok=True)
        options = ("-dEP", "-s", name, "-x", "160", "-y", "48", "-F", "#{pane_pid}")
        pid = self._tmux("new-session", *options, "env", "-i", "/bin/sh", str(script))
        if not pid.isdigit():
            raise InvalidRequest(
                "tmux did not start. Check that `tmux -V` shows version 3.2 or newer. If the socket path"
                f" {self.socket} is longer than 100 bytes, set TMPDIR (with a sandbox, XDG_STATE_HOME) to a"
                " shorter directory"
            )
        self.pid = int(pid)
        self._start_time = started(self.pid)

    def _start_server(self, env: Mapping[str, str]) -> ChildProcess:
        config = self._directory / "tmux.conf"
        config.write_text(_CONFIG)
        self.socket.unlink(missing_ok=True)
        self._server = server = ChildProcess(
            ["tmux", "-u", "-D", "-S", str(self.socket), "-f", str(config)],
            env={name: value for name, value in env.items() if name not in TMUX_VARIABLES},
            stdout=subprocess.DEVNULL,
        )
        while not server.has_exited() and not self._tmux("show-options", "-s", "escape-time"):
            self._runtime.sleep(POLL_SECONDS)
        return server

    def _write_script(self, argv: Sequence[str], env: Mapping[str, str], directory: Path) -> Path:
        """Write a shell script that sets `env` and runs `argv` in `directory`. Return its path.

        Using a script keeps secret variables off tmux's command line. The script deletes itself when it
        starts.
        """
        exports = [
            f"export {name}={shlex.quote(value)}"
            for name, value in env.items()
            if name.isascii() and name.isidentifier()
        ]
        marker = shlex.quote(str(self._quit_marker))
        run = f"cd {shlex.quote(str(directory))} && {shlex.join(argv)} && : > {marker}"
        lines = ['command -p rm "$0"', *exports, run if self._hidden is None else _IN_SANDBOX.format(run=run)]
        script = self._directory / "start"
        script.write_bytes(os.fsencode("\n".join([*lines, ""])))
        return script

    @property
    def is_running(self) -> bool:
        """True if both the tmux server and the program in it are running."""
        if self._server is None or self._server.has_exited():
            return False
        return self._start_time is not None and started(self.pid) == self._start_time

    def await_exit(self) -> None:
        """Give the program a moment to exit, and `close` the terminal if it does not."""
        for _ in range(round(strays.GRACE_SECONDS / POLL_SECONDS)):
            if not self.is_running:
                return
            self._runtime.sleep(POLL_SECONDS)
        self.close()

    def has_quit(self) -> bool:
        """Return True if the program exited with code 0, as it does when the user quits it."""
        return self._quit_marker.exists()

    def title(self) -> str:
        """Return the terminal title that the agent program has set."""
        return self._tmux("display-message", "-p", "#{pane_title}")

    def is_drawn(self) -> bool:
        """Return True if the agent program has drawn its UI (more than one line of text is visible)."""
        return "\n" in self.last_lines(2)

    def last_lines(self, count: int) -> str:
        """Return the last `count` lines on the screen that contain text."""
        lines = self._tmux("capture-pane", "-p", "-S", "-5").splitlines()
        return "\n".join([line.strip(_BORDER) for line in lines if any(map(str.isalnum, line))][-count:])

    def close(self) -> None:
        """Stop the tmux server, which sends SIGHUP to the program that runs in it."""
        server, self._server = self._server, None
        if server is not None:
            server.stop(strays.GRACE_SECONDS)

    def remove(self) -> None:
        """Stop the tmux server, and delete its directory if this class created that directory."""
        self.close()
        if self._hidden is not None:
            self._hidden.remove()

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
