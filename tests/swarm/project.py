"""A git repository with a store beside it, and agents that follow a script."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil

import tessera
from tessera.swarm.runners.programs import TESSERA

AGENT = shlex.join([sys.executable, "-S", str(Path(__file__).with_name("scripted_agent.py"))])
IDENTITY = {
    "GIT_AUTHOR_NAME": "Ann", "GIT_AUTHOR_EMAIL": "ann@example.org",
    "GIT_COMMITTER_NAME": "Ann", "GIT_COMMITTER_EMAIL": "ann@example.org",
    "GIT_CONFIG_GLOBAL": "/dev/null", "GIT_CONFIG_SYSTEM": "/dev/null",
}  # fmt: skip


class Project:
    """A repository on its branch `main`, with a queue `fixes`."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "project"
        self.path.mkdir()
        sessions = folder / "sessions"
        sessions.mkdir()
        url = str(folder / "tessera.db")
        self.env = {
            **os.environ,
            **IDENTITY,
            "TESSERA_STORE": url,
            "SCRIPTED_SESSIONS": str(sessions),
            "TESSERA_PORT": "0",
        }
        self.git("init", "--quiet", "--initial-branch=main")
        self.commit("README", "A project.")
        self.store = tessera.open(url)
        self.store.define_queue(
            "fixes", max_attempts=3, backoff_base_seconds=0, heartbeat_seconds=10, miss_limit=6
        )

    def git(self, *words: str) -> str:
        """What a git command prints."""
        ran = subprocess.run(
            ["git", *words], cwd=self.path, env=self.env, capture_output=True, text=True, check=True
        )
        return ran.stdout.strip()

    def holds(self, name: str) -> bool:
        """Whether git knows this, such as `branch:file`."""
        ran = subprocess.run(["git", "cat-file", "-e", name], cwd=self.path, capture_output=True, check=False)
        return ran.returncode == 0

    def commit(self, name: str, text: str) -> None:
        """Commit a file as the user does."""
        (self.path / name).write_text(f"{text}\n")
        self.git("add", name)
        self.git("commit", "--quiet", "-m", f"Change {name}")

    def task(self, task_id: str, *steps: str, queue: str = "fixes", alone: Sequence[str] = ()) -> None:
        """A task whose agent does these steps."""
        brief = {"script": "\n".join(f"> {step}" for step in steps)}
        self.store.enqueue(
            queue=queue, kind="code", brief=brief, task_id=task_id, title=f"Do {task_id}", alone=list(alone)
        )

    @contextmanager
    def start(self, *words: str) -> Iterator[subprocess.Popen[str]]:
        """A command that runs beside the test, killed at the end if it is still there."""
        with subprocess.Popen(
            [*TESSERA, *words],
            cwd=self.path,
            env=self.env,
            text=True,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, *words: str, code: int = 0) -> str:
        """What a command prints, on both of its outputs. It must end with this code."""
        with self.start(*words) as process:
            printed = "".join(process.communicate(timeout=120))
        assert process.returncode == code, printed
        return printed

    def running(self) -> list[psutil.Process]:
        """The processes of agents and of what they have started."""
        folder = str(self.path / ".tessera" / "worktrees")
        return [one for one in psutil.process_iter() if _folder_of(one).startswith(folder)]

    def outputs(self, task_id: str) -> list[Any]:
        """The outputs of a task's attempts; the error of one that failed."""
        return [one.output if one.ok else one.error for one in self.store.results(task_id)]

    def worktrees(self) -> list[str]:
        """The worktrees of attempts that are still there."""
        return [path.name for path in (self.path / ".tessera" / "worktrees").glob("*")]


def _folder_of(process: psutil.Process) -> str:
    try:
        return process.cwd()
    except psutil.Error:
        return ""
