"""Run the official MCP conformance suite against the service."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from interop.mcp.applies import APPLICABLE, is_excluded
from interop.mcp.conftest import Run
from interop.mcp.keyed import keyed
from tests.server.running import RunningService

SUITE = "conformance/dist/index.js"


@pytest.fixture(scope="module")
def url(service: RunningService) -> Iterator[str]:
    """Yield an MCP URL that needs no API key."""
    with keyed(service, service.admin) as url:
        yield url


def test_every_scenario_is_accounted_for(run: Run) -> None:
    """Every scenario in the suite is listed as applicable or excluded, and every applicable one exists."""
    listed = run(SUITE, "list", "--server").stdout
    scenarios = {name: tags.split(",") for name, tags in re.findall(r"- ([\w-]+) \[(.*)\]", listed)}

    for name, tags in scenarios.items():
        applies = {revision for revision, names in APPLICABLE.items() if name in names}
        assert applies or is_excluded(name), name
        assert applies <= set(tags), name
    assert {name for names in APPLICABLE.values() for name in names} <= scenarios.keys()


@pytest.mark.parametrize(
    ("revision", "scenario"), [(revision, name) for revision, names in APPLICABLE.items() for name in names]
)
def test_a_scenario_passes(run: Run, url: str, tmp_path: Path, revision: str, scenario: str) -> None:
    """In an applicable scenario, only the checks that are listed as expected failures fail."""
    process = run(
        SUITE,
        "server",
        "--url",
        url,
        "--scenario",
        scenario,
        "--spec-version",
        revision,
        "-o",
        str(tmp_path),
    )
    (results,) = tmp_path.rglob("checks.json")
    checks: list[dict[str, Any]] = json.loads(results.read_text())
    failed = {check["id"]: check.get("errorMessage") for check in checks if check["status"] == "FAILURE"}

    assert failed.keys() == APPLICABLE[revision][scenario].keys(), (failed, process.stdout)
    assert [check for check in checks if check["status"] == "SUCCESS"]
