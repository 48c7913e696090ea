"""The agent programs that run in a sandbox, and a separate home for each test."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.system.agents.homes import Home
from tests.system.agents.model import Model

PROGRAMS = ("claude", "codex", "opencode")


@pytest.fixture
def own_home(model: Model) -> Iterator[Home]:
    """A home with a first commit, which shares nothing with other tests."""
    home = Home(model)
    home.env["TESSERA_PORT"] = "0"
    home.write(".gitconfig", "[user]\nname = User\nemail = user@example.org\n")
    home.run("git", "commit", "--allow-empty", "-m", "Start")
    yield home
    home.close()
