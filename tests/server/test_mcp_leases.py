"""Late results and lite claims on a real service. The official client validates each result's schema."""

import json
import re
import subprocess
from pathlib import Path

import pytest

import tessera
from tests.claims.workspace_helpers import fresh, put, set_up_workspace
from tests.server.running import serving
from tests.server.tools import of, talk
from tests.support.waiting import until

PATHS = ["/mcp", "/mcp/short"]


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("mcp"), TESSERA_MCP_TOOLS="all") as service:
        yield service


@pytest.fixture(scope="module")
def store(service):
    with tessera.open(str(service.store)) as store:
        set_up_workspace(store)
        yield store


@pytest.fixture
def lite_key(store):
    return store.issue_key(scopes=["agent:runtime"], workspace_id="ws_a").key


def tools(service, path, key):
    def call(tool, **arguments):
        result = talk(service, lambda client: client.call_tool(tool, arguments), path=path, key=key)
        return json.loads(result.content[0].text) if result.is_error else result.structured_content

    return call


@pytest.mark.costly
@pytest.mark.parametrize("path", PATHS)
def test_a_late_result_is_saved(service, store, path):
    store.define_queue("q", heartbeat_seconds=1, miss_limit=1)
    task_id = service.enqueue("q")
    call = tools(service, path, service.key(queues=["q"]))
    lease = call("claim", queue="q", worker="w")["lease"]
    store.define_queue("q", heartbeat_seconds=600)
    until(lambda: store.task(task_id).state == "ready")

    assert call("submit", **of(lease, output="late", idempotency_key=task_id))["state"] == "done"
    assert [result.output for result in store.results(task_id)] == ["late"]


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.costly
def test_a_lite_task_is_claimed_with_its_proof(service, store, lite_key, path):
    task_id = put(store, brief="x" * 9_000)
    call = tools(service, path, lite_key)
    assert "claim_next" in call("claim", queue="drafts", worker="w")["next"]

    request = {"queue_id": "drafts", "agent_id": "agt_ann", "idempotency_key": fresh()}
    claimed = call("claim_next", **request)
    (logged,) = store.claims(task_id=task_id).claims
    assert claimed["proof"]["running_hash"] == logged.proof.running_hash
    assert "brief" in (claimed if path == "/mcp" else claimed["to_read"])
    assert call("claim_next", **request) == claimed
    assert call("submit", **of(claimed, output=1, idempotency_key=task_id))["state"] == "done"
    assert call("claim_next", **request | {"idempotency_key": fresh()})["status"] == "no_tasks"
    assert call("claim_next", **request | {"agent_id": "agt_x"})["reason"] == "agent_not_in_workspace"


@pytest.mark.external
def test_the_lite_guides_request_claims_a_task(service, store, lite_key, monkeypatch):
    guide = (Path(__file__).parents[2] / "docs/reference/lite-claims.md").read_text()
    command = re.search(r"curl .*\n.*", guide)[0].replace("8787", str(service.port))
    task_id = put(store)
    monkeypatch.setenv("TESSERA_KEY", lite_key)

    assert json.loads(subprocess.check_output(["sh", "-c", command]))["task_id"] == task_id
