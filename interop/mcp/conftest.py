"""Fixtures: a running service, and a Node.js runner for the MCP tools."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.server.running import RunningService, serving

TOOLS = Path(__file__).parents[2] / ".venv" / "mcp" / "node_modules"
Run = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture(scope="session")
def run() -> Run:
    """Return a function that runs an MCP tool's script to completion."""

    def run(script: str, *args: str) -> subprocess.CompletedProcess[str]:
        command = ["node", str(TOOLS / "@modelcontextprotocol" / script), *args]
        return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)

    return run


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningService]:
    """Yield a running service. Afterwards, check that it logged no traceback."""
    with serving(tmp_path_factory.mktemp("service")) as running:
        running.queue("q")
        yield running
        assert "Traceback" not in running.log.read_text()
