"""Hints that commands give in a repository with agents."""

from __future__ import annotations

from pathlib import Path

import pytest

from tessera.repository.processes import strays
from tessera.team.agents.live import listing
from tessera.wake.client import Client
from tessera.wake.errors import UnknownRepo
from tests.cli.conftest import Cli

AGENTS = """
[[agents]]
program = "claude"
[[agents]]
program = "codex"
live = true
count = 2
"""


def test_missing_team_store_suggests_up(tmp_path: Path) -> None:
    """A missing team store points to `tessera up`, which creates it with its queues."""
    cli = Cli(str(tmp_path / "tessera.db"))
    stderr = cli("open", "claude-1", code=1).stderr
    assert "not_found: there is no store at" in stderr
    assert "running tessera team" in stderr
    assert "queues define" in cli("top", code=1).stderr

    (tmp_path / "swarm.toml").write_text(AGENTS)
    for words in (["open", "claude-1"], ["top"]):
        assert "create the store by running tessera up" in cli(*words, code=1).stderr
    assert "queues define" in cli("top", "--store", "other.db", code=1).stderr


def test_waking_a_team_agent_gets_a_hint(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An agent's name is not a repository, so the hint suggests neither a service nor gita."""
    cli.env |= {"TESSERA_WAKE_SOCKET": str(tmp_path / "none"), "TESSERA_WAKE_GITA_DIR": str(tmp_path)}
    (tmp_path / "swarm.toml").write_text(AGENTS)

    def wake_error(name: str, *more: str) -> str:
        return cli("wake", "send", name, "-m", "Hello", *more, code=1).stderr

    assert "no_service: claude-1 is an agent" in wake_error("claude-1")
    assert "tessera wake serve" in wake_error("api")
    (tmp_path / "repos.csv").write_text(f"{tmp_path},claude-1,,\r\n")
    assert "tessera wake serve" in wake_error("claude-1")
    (tmp_path / "repos.csv").unlink()

    def reject(_client, operation, *, target_repo=None, sender_repo=None, **_):
        if operation == "endpoints":
            return {"endpoints": []}
        raise UnknownRepo("gita add PATH", repo=target_repo if sender_repo == "cli" else sender_repo)

    monkeypatch.setattr(Client, "call", reject)
    stderr = wake_error("claude-1")
    assert "unknown_repo: claude-1 is an agent" in stderr
    assert "tessera enqueue tasks" in stderr
    assert "gita" not in stderr
    assert "tessera open codex-2-1" in wake_error("codex-2-1")
    assert "gita add" in wake_error("api")
    assert "gita add" in wake_error("claude-1", "--sender", "web")

    (tmp_path / "swarm.toml").write_text("damaged")
    (tmp_path / ".tessera").mkdir()
    (tmp_path / ".tessera" / ".gitignore").touch()
    listing.write(tmp_path, listing.Entry("mine", "mine", strays.owner(), ""))
    assert "tessera open mine" in wake_error("mine")
