"""What a team's worker processes load before their first task."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tessera.team.agents.acp_client.acp_sdk import SessionNotification
from tests.support.team.project import AGENT, Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.costly


_LOAD = """
import sys
import tessera.team.supervisor.worker_process, tessera.team.supervisor.lander, tessera.team.supervisor.workers
import tessera.team.supervisor.up
assert "tessera.landing.poller" not in sys.modules
slow = {"acp", "h11", "httpx", "markdown_it", "pydantic", "rich"}.intersection(sys.modules)
assert not slow, slow

import tessera.team.agents.acp
from acp.schema import AgentResponse, PromptRequest
from pydantic import RootModel
assert PromptRequest.model_fields["prompt"].description is None, "the SDK was imported without acp_sdk"
for model in (PromptRequest, AgentResponse):
    assert not model.__pydantic_complete__, "a validator was built before its first use"
assert "defer_build" not in RootModel.model_config, "other libraries are affected"
"""


def test_workers_load_no_more_than_they_need() -> None:
    subprocess.run([sys.executable, "-c", _LOAD], check=True)


def test_connections_share_the_validator_of_notifications(project: Project, workers: Workers) -> None:
    project.task("a", "write a.txt text")

    workers.work({}, program=AGENT)

    assert SessionNotification.__pydantic_complete__
