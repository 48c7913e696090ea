"""Create the demo's directory, which holds everything that the demo writes."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tessera.agent_programs import marker_in
from tessera.core.errors import InvalidRequest
from tessera.core.system.file_lock import locked
from tessera.repository import config
from tessera.repository.git.state_directory import KEEPS_WORKTREES, remove_tree, state_home
from tessera.team.agents.launching.programs import TESSERA
from tessera.team.demo import agent

_MARKER: Final = ".tessera-swarm-demo"
_GIT_SETTINGS: Final = {
    "user.name": "Scripted demo",
    "user.email": "demo@example.invalid",
    "core.excludesFile": os.devnull,  # git reads the user's files for these two even without a setting
    "core.attributesFile": os.devnull,
}
_TEAM: Final = f"""\
[[agents]]
name = "coder"
program = "scripted-coder"  # in a real project: "claude", "codex" or "opencode"
count = 3

[[agents]]
name = "reviewer"
program = "scripted-reviewer"

[landing]
check = "{agent.CHECK}"
strategy = "squash"
gates = true

[sandbox]
enabled = false  # scripts need none; in a real project, `tessera team` turns it on
"""


class Scratch:
    """The demo's directory, with its repository, its state directory and its log."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.repository = directory / "wordstats"
        self.store = self.repository / ".git" / "tessera" / "tessera.db"
        self.supervisor_log = self.store.with_name("team.log")
        self.state = directory / "state"
        self.programs = self.state / "bin"
        self.cues = self.state / "cues"
        self.log = directory / "team.log"  # of the lead and the services

    def run(self, *command: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command in the repository, and capture its output. Ctrl-C does not reach it."""
        result = subprocess.run(  # noqa: S603 - git, Tessera and the project's tests
            command, cwd=self.repository, capture_output=True, text=True, check=False, start_new_session=True
        )
        if check and result.returncode:
            error = (result.stderr or result.stdout).strip()
            raise InvalidRequest(f"`{shlex.join(command)}` failed in {self.repository}: {error}")
        return result


@contextmanager
def scratch_directory(directory: Path | None) -> Iterator[Scratch]:
    """Context manager that creates the demo in `directory` (default: a temporary directory).

    It changes `os.environ`, so that the demo ignores the user's settings, and stops the demo's agents at the
    end. Raise `InvalidRequest` if a demo is running in the directory, or if the directory is neither empty
    nor left from an earlier demo.
    """
    if shutil.which("git") is None:
        raise InvalidRequest("the demo needs git, which is not in the PATH: install it and try again")
    scratch = Scratch(Path(directory or tempfile.mkdtemp(prefix="tessera-demo-")).resolve())
    scratch.directory.mkdir(parents=True, exist_ok=True)
    marker = scratch.directory / _MARKER
    if not marker.exists() and any(scratch.directory.iterdir()):
        raise InvalidRequest(
            f"{scratch.directory} is not empty and is not an earlier demo's directory: use an empty one"
        )
    busy = InvalidRequest(f"a demo is running in {scratch.directory}: stop it first")
    with locked(marker, busy=busy) as lock:
        remove_tree(scratch.repository)
        remove_tree(scratch.state)
        scratch.cues.mkdir(parents=True)
        _isolate_environment(scratch)
        state_home().mkdir(mode=0o700)
        (state_home() / KEEPS_WORKTREES).touch()  # even if the directory is hidden
        _create_repository(scratch)
        with _stopping_agents(scratch, lock):
            yield scratch


def _stopping_agents(scratch: Scratch, lock: int) -> subprocess.Popen[bytes]:
    """Start a process that runs `tessera down` once its input closes, which it does even on SIGKILL.

    The supervisor would otherwise outlive the demo, as it outlives a lead.
    """
    return subprocess.Popen(  # noqa: S603 - the script is a constant
        ["/bin/sh", "-c", 'read -r line; exec "$@" >/dev/null 2>&1', "sh", *TESSERA, "down"],
        cwd=scratch.repository,
        stdin=subprocess.PIPE,
        pass_fds=[lock],
        start_new_session=True,
    )


def _isolate_environment(scratch: Scratch) -> None:
    """Change `os.environ` so that the demo ignores the user's store, keys, agents and git settings."""
    for name in [name for name in os.environ if name.startswith(("TESSERA_", "GIT_"))]:
        del os.environ[name]
    while marker := marker_in(os.environ):  # an agent may run the demo, whose set-up allows only scripts
        del os.environ[marker]
    homes = ("XDG_STATE_HOME", "XDG_CONFIG_HOME", "CLAUDE_CONFIG_DIR", "CODEX_HOME", "TESSERA_WAKE_GITA_DIR")
    os.environ.update(
        dict.fromkeys(homes, str(scratch.state)),
        PATH=os.pathsep.join([str(scratch.programs), *os.get_exec_path()]),
        TESSERA_WAKE_HOME=str(scratch.state / "run"),
        TESSERA_WAKE_FIND="own",  # only the agents in these directories, so none of the user's
        GIT_CONFIG_NOSYSTEM="1",
    )


def _create_repository(scratch: Scratch) -> None:
    python = os.path.realpath(sys.executable)
    program = shlex.join([python, "-I", "-S", os.path.realpath(agent.__file__), str(scratch.cues)])
    # Git 2.31 has no GIT_CONFIG_GLOBAL, and other programs may need the user's home directory.
    git = shlex.join(["env", f"HOME={scratch.state}", shutil.which("git") or "git"])
    scripts = {
        scratch.programs / "git": f'{git} "$@"',
        scratch.repository / agent.CHECK: f"{shlex.quote(python)} -E -S -m unittest",
        scratch.programs / "scripted-coder": program,
        scratch.programs / "scripted-reviewer": program,
        scratch.programs / "claude": "false",  # `tessera team` requires a program that can lead
    }
    files = {
        **{scratch.repository / name: text for name, text in agent.SCRIPT["project"].items()},
        **{path: f"#!/bin/sh\nexec {command}\n" for path, command in scripts.items()},
        scratch.repository / config.FILE: _TEAM,
    }
    for path, text in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(0o777 if path in scripts else 0o666)
        path.write_text(text, encoding="utf-8")
    if not os.access(scratch.repository / agent.CHECK, os.X_OK):
        raise InvalidRequest(f"programs cannot run in {scratch.directory} (noexec): name another directory")
    scratch.run("git", "init", "--initial-branch=main")
    for setting in _GIT_SETTINGS.items():
        scratch.run("git", "config", *setting)
    scratch.run("git", "add", ".")
    scratch.run("git", "commit", "--message=Start the project")
