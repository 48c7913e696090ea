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

from tessera.core.errors import InvalidRequest
from tessera.core.system.file_lock import locked
from tessera.swarm import config
from tessera.swarm.demo import agent
from tessera.swarm.git.state_directory import remove_tree
from tessera.swarm.init import sandbox

PLAN: Final = "PLAN.md"
_MARKER: Final = ".tessera-swarm-demo"
_GIT_SETTINGS: Final = {
    "user.name": "Scripted demo",
    "user.email": "demo@example.invalid",
    "core.excludesFile": os.devnull,  # git reads the user's files for these two even without a setting
    "core.attributesFile": os.devnull,
}
_SWARM: Final = """\
port = 0  # the web UI takes any free port

[[agents]]
program = "scripts/scripted-agent"  # in a real project: "claude", "codex" or "opencode"
count = 3

[review]
command = "scripts/scripted-reviewer"
rounds = 1  # then a person decides

[landing]
check = "{check}"
strategy = "squash"
tick = true

[sandbox]
enabled = {has_sandbox}
"""


class Scratch:
    """The demo's directory, with its repository, its state directory and its logs."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.repository = directory / "wordstats"
        self.store = self.repository / "tessera.db"
        self.state = directory / "state"
        self.log = directory / "up.log"
        self.team_log = directory / "team.log"

    def run(self, *command: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command in the repository, and capture its output."""
        result = subprocess.run(  # noqa: S603 - git and the project's tests
            command, cwd=self.repository, capture_output=True, text=True, check=False
        )
        if check and result.returncode:
            raise InvalidRequest(
                f"`{shlex.join(command)}` failed in {self.repository}: {result.stderr.strip()}"
            )
        return result


@contextmanager
def created(directory: Path | None, pause_seconds: float) -> Iterator[Scratch]:
    """Context manager that creates the demo in `directory` (default: a temporary directory).

    It also changes `os.environ`, so that the demo ignores the user's Tessera and git settings. Raise
    `InvalidRequest` if a demo is running in the directory, or if the directory is neither empty nor left from
    an earlier demo.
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
    with locked(marker, busy=InvalidRequest(f"a demo is running in {scratch.directory}: stop it first")):
        remove_tree(scratch.repository)
        remove_tree(scratch.state)
        _isolate_environment(scratch)
        _create_repository(scratch, pause_seconds)
        yield scratch


def _isolate_environment(scratch: Scratch) -> None:
    """Change `os.environ` so that the demo ignores the user's store, keys, state and git settings."""
    for name in [name for name in os.environ if name.startswith(("TESSERA_", "GIT_"))]:
        del os.environ[name]
    os.environ.update(
        XDG_STATE_HOME=str(scratch.state), GIT_CONFIG_GLOBAL=os.devnull, GIT_CONFIG_NOSYSTEM="1"
    )


def _create_repository(scratch: Scratch, pause_seconds: float) -> None:
    python = shlex.quote(os.path.realpath(sys.executable))
    program = f"{python} -I -S {shlex.quote(os.path.realpath(agent.__file__))}"
    scripts = {
        agent.CHECK: f"{python} -E -S -m unittest",
        "scripts/scripted-agent": f"{program} work {pause_seconds}",
        "scripts/scripted-reviewer": f"{program} review {pause_seconds}",
    }
    has_sandbox = sandbox.plan(None, ()).backend is not None
    files = {
        **agent.SCRIPT["project"],
        **{name: f"#!/bin/sh\nexec {command}\n" for name, command in scripts.items()},
        PLAN: "".join(f"- [ ] {task['title']} {task['settings']}\n" for task in agent.SCRIPT["tasks"]),
        config.FILE: _SWARM.format(check=agent.CHECK, has_sandbox=str(has_sandbox).lower()),
    }
    for name, text in files.items():
        path = scratch.repository / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(0o777 if name in scripts else 0o666)
        path.write_text(text, encoding="utf-8")
    if not os.access(scratch.repository / agent.CHECK, os.X_OK):
        raise InvalidRequest(f"programs cannot run in {scratch.directory} (noexec): name another directory")
    scratch.run("git", "init", "--initial-branch=main")
    for setting in _GIT_SETTINGS.items():
        scratch.run("git", "config", *setting)
    scratch.run("git", "add", ".")
    scratch.run("git", "commit", "--message=Start the project")
