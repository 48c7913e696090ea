"""Start fake agent sessions, and read what they received."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.wake.conftest import HERE, Daemon, until


class ClaudeSession:
    """A running fake Claude Code session."""

    def __init__(self, home: Path, directory: Path, session_id: str, *options: str) -> None:
        self.home = home
        self.session_id = session_id
        home.mkdir(exist_ok=True)
        self.process = subprocess.Popen(self.command(home, session_id, *options), cwd=directory)
        self.file = home / "sessions" / f"{self.process.pid}.json"
        until(self.file.exists, "the session to begin")

    @staticmethod
    def command(home: Path, session_id: str, *options: str) -> list[str]:
        return [sys.executable, str(HERE / "claude_session.py"), str(home), session_id, *options]

    def change(self, **fields: str | None) -> None:
        """Update fields of the session file."""
        staged = self.file.with_suffix(".tmp")  # the session reads the file concurrently
        staged.write_text(json.dumps(json.loads(self.file.read_text()) | fields))
        staged.replace(self.file)

    def end(self) -> None:
        self.process.kill()
        self.process.wait()


def received(home: Path, session_id: str) -> list[dict[str, Any]]:
    """Return the messages that a session received."""
    log = home / f"{session_id}.log"
    return [json.loads(line) for line in log.read_text().splitlines()] if log.exists() else []


@pytest.fixture
def start_session(daemon: Daemon) -> Iterator[Callable[..., ClaudeSession]]:
    """Start the service and provide a function that starts sessions, by default in `api`."""
    home = daemon.directory / "claude"
    daemon.env |= {
        "TESSERA_WAKE_FIND": "own",
        "CLAUDE_CONFIG_DIR": str(home),
        "CODEX_HOME": str(daemon.directory / "codex"),
        "XDG_CONFIG_HOME": str(daemon.directory),
    }
    agents: list[ClaudeSession] = []

    def start(session_id: str, *options: str, home: Path = home, repo: str = "api") -> ClaudeSession:
        agents.append(ClaudeSession(home, daemon.directory / "repos" / repo, session_id, *options))
        return agents[-1]

    daemon.start()
    yield start
    for agent in agents:
        agent.end()
