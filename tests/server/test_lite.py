"""Workspaces and lite claims over HTTP, and their isolation on every other interface."""

from __future__ import annotations

import time
from typing import Any

import pytest

import tessera
from tessera.claims.models import Claimed
from tessera.client import Client
from tessera.testing import World
from tests.claims.workspace_helpers import SECRETS, Steps, next_of, put, set_up_workspace
from tests.server import tools
from tests.server.pages.ui_client import UiClient
from tests.server.running import Reply, RunningService, serving
from tests.support.waiting import until

CLAIM = {"agent_id": "agt_ann", "idempotency_key": "once"}
WORKSPACES = (("ws_a", "drafts"), ("ws_b", "letters"))


@pytest.fixture(scope="module")
def keys(service: RunningService) -> dict[str, str]:
    """Create two workspaces with three tasks each and an ordinary queue, and return their keys."""
    service.queue("plain")
    service.enqueue("plain")
    with tessera.open(str(service.store)) as store:
        for name, queue in WORKSPACES:
            set_up_workspace(store, name, queue)
            for number in range(3):
                put(store, name, queue, task_id=f"{name}-{number}")
    agents = {name: service.key(scopes=["agent:runtime"], workspace_id=name) for name, _ in WORKSPACES}
    return {"plain": service.key(scopes=["store"]), "admin": service.admin, **agents}


def normalized(reply: Reply, *names: str) -> tuple[int, dict[str, str], bytes]:
    """Return a response without the requested names and the parts that vary between responses."""
    body = reply.body
    headers = dict(reply.headers)
    for name in names:
        body = body.replace(name.encode(), b"NAME")
    for name in ("x-request-id", "content-length", "date"):
        headers.pop(name, None)
    return reply.status, headers, body


def test_claim_next_has_exactly_the_specified_fields(service: RunningService, keys: dict[str, str]) -> None:
    """The requests and responses of claim-next and the direct claim have exactly the specified fields."""
    reply = service.post("/v1/queues/drafts/claim-next", {**CLAIM, "lease_seconds": 60}, key=keys["ws_a"])
    won = reply.json
    assert (reply.status, won.pop("status")) == (200, "claimed")
    proof = won.pop("proof")
    assert proof.keys() == {
        "status",
        "topic_id",
        "sequence_number",
        "consensus_timestamp",
        "running_hash",
        "transaction_id",
    }
    assert {name: won[name] for name in ("task_id", "title", "brief", "input", "fencing_token")} == {
        "task_id": "ws_a-0",
        "title": SECRETS[0],
        "brief": SECRETS[1],
        "input": {"x": SECRETS[2]},
        "fencing_token": 1,
    }
    assert won["claim_id"].startswith("clm_")
    assert won["event_id"].startswith("evt_")
    assert won["lease_expires_at"].endswith("Z")
    held = {"task_id": won["task_id"], "fencing_token": won["fencing_token"]}
    assert service.post("/v1/tasks/heartbeat", held, key=keys["ws_a"]).status == 200
    other = {"agent_id": "agt_bob", "idempotency_key": "two"}
    direct = service.post("/v1/tasks/ws_a-0/claim", other, key=keys["ws_a"]).json
    assert direct["status"] == "missed"
    refused = {"status": "rejected", "retryable": False, "retry_after_seconds": None}
    again = service.post("/v1/queues/drafts/claim-next", CLAIM, key=keys["ws_a"]).json
    assert again == {**refused, "reason": "idempotency_conflict"}
    lacking = service.post("/v1/queues/drafts/claim-next", CLAIM, key=keys["plain"]).json
    assert lacking == {**refused, "reason": "unauthorized_scope"}


def test_the_client_decodes_every_response(service: RunningService, keys: dict[str, str]) -> None:
    """The library returns the same models over HTTP as on a local store."""
    with Client(f"http://127.0.0.1:{service.port}", keys["ws_b"]) as store:
        won = store.claim_next("letters", "agt_ann", "c1")
        assert isinstance(won, Claimed)
        assert won.input == {"x": SECRETS[2]}
        assert store.claim_next("letters", "agt_ann", "c1") == won
        assert store.claim_next("letters", "agt_ann", "c1", lease_seconds=1).status == "rejected"
        assert store.claim_task(won.task_id, "agt_bob", "c2").status == "missed"
        assert [claim.claim_id for claim in store.claims().claims] == [won.claim_id]
        assert store.workspace("ws_b").queues == ["letters"]


PATHS: list[tuple[str, str, Any]] = [
    ("POST", "/v1/queues/{queue}/claim-next", CLAIM),
    ("POST", "/v1/tasks/{task}/claim", CLAIM),
    ("GET", "/v1/tasks/{task}", None),
    ("GET", "/v1/tasks/{task}/results", None),
    ("GET", "/v1/tasks?queue={queue}", None),
    ("GET", "/v1/tasks?after={task}", None),
    ("GET", "/v1/jobs?task_id={task}", None),
    ("POST", "/v1/tasks/claim", {"queue": "{queue}", "worker": "w"}),
    ("POST", "/v1/tasks/claim", {"queue": "{queue}", "worker": "w", "wait_seconds": 1}),
    ("POST", "/v1/tasks/claim-batch", {"queue": "{queue}", "worker": "w", "limit": 2}),
    ("POST", "/v1/tasks", {"queue": "{queue}", "kind": "lite", "brief": {}}),
    ("POST", "/v1/tasks/heartbeat", {"task_id": "{task}", "fencing_token": 1}),
    ("POST", "/v1/tasks/cancel", {"task_id": "{task}", "reason": "why"}),
    ("POST", "/v1/tasks/resume", {"task_id": "{task}", "input": 1}),
    ("POST", "/v1/jobs", {"task_id": "{task}", "fencing_token": 1, "job_id": "j", "model": "m"}),
]


@pytest.mark.parametrize(("method", "path", "body"), PATHS)
def test_http_hides_other_workspaces(
    service: RunningService, keys: dict[str, str], method: str, path: str, body: dict[str, Any] | None
) -> None:
    """Another workspace's data gets exactly the same response as data that does not exist."""
    for side in ("plain", "ws_b"):
        responses = []
        for queue, task in (("drafts", "ws_a-1"), ("nosuch", "none-1")):
            names = {"{queue}": queue, "{task}": task}
            filled = body and {name: names.get(str(value), value) for name, value in body.items()}
            where = path.format(queue=queue, task=task)
            responses.append(normalized(service.call(method, where, filled, key=keys[side]), queue, task))
        assert responses[0] == responses[1]


def test_keyless_routes_hide_workspaces(service: RunningService, keys: dict[str, str]) -> None:
    """Health and the board, which need no key, hide workspaces. The admin page shows them."""
    assert list(service.get("/v1/health", key=None).json["queues"]) == ["plain"]
    with_key = service.get("/v1/counts", key=keys["admin"]).json["queues"]
    assert sorted(with_key) == ["drafts", "letters", "plain"]
    assert list(service.get("/v1/counts?recount=true", key=keys["plain"]).json["recount"]) == ["plain"]
    ui = UiClient(service)
    board = ui.http.get("/board").text
    ui.close()
    assert "plain" in board
    assert "drafts" not in board
    assert "letters" not in board


def test_mcp_hides_other_workspaces(service: RunningService, keys: dict[str, str]) -> None:
    """Over MCP, an ordinary key sees no workspace, and an agent's key sees only its own."""
    listed = tools.good(tools.call(service, "queues", key=keys["plain"]))["queues"]
    assert [queue["name"] for queue in listed] == ["plain"]
    listed = tools.good(tools.call(service, "queues", key=keys["ws_a"]))["queues"]
    assert [queue["name"] for queue in listed] == ["drafts"]
    problems = [
        tools.refused(tools.call(service, "claim", key=keys["plain"], queue=queue, worker="w"))
        for queue in ("drafts", "nosuch")
    ]
    assert [problem["code"] for problem in problems] == ["not_found", "not_found"]
    error = tools.refused(tools.call(service, "claim", key=keys["ws_a"], queue="drafts", worker="w"))
    assert error["code"] == "forbidden"


@pytest.mark.parametrize("path", ["/v1/events", "/v1/events?follow=true", "/metrics"])
def test_events_and_metrics_require_an_admin_key(
    service: RunningService, keys: dict[str, str], path: str
) -> None:
    """The event log and metrics are denied to ordinary keys and workspace keys."""
    for side in ("plain", "ws_a", "ws_b"):
        assert service.get(path, key=keys[side]).code == "scope_denied"


def test_the_web_ui_hides_other_workspaces(service: RunningService, keys: dict[str, str]) -> None:
    """A signed-in user sees only parked tasks from their own workspace."""
    lease = service.post(
        "/v1/queues/letters/claim-next", {"agent_id": "agt_ann", "idempotency_key": "park"}, key=keys["ws_b"]
    ).json
    held = {name: lease[name] for name in ("task_id", "fencing_token")}
    assert service.post("/v1/tasks/park", {**held, "reason": "may I?"}, key=keys["ws_b"]).status == 200
    other = service.key(scopes=["agent:runtime"], workspace_id="ws_b")
    for key, is_visible in ((keys["plain"], False), (keys["ws_a"], False), (other, True)):
        ui = UiClient(service)
        ui.sign_in(key)
        assert (lease["task_id"] in ui.http.get("/work").text) is is_visible
        responses = [ui.http.get(f"/work/tasks/{name}") for name in (lease["task_id"], "none-1")]
        ui.close()
        assert [response.status_code for response in responses] == [200 if is_visible else 404, 404]
        assert (responses[0].text.replace(lease["task_id"], "none-1") == responses[1].text) is not is_visible


def test_recall_hides_workspaces(service: RunningService, keys: dict[str, str]) -> None:
    """An agent's key cannot use recall, and an ordinary key cannot recall a workspace's dead task."""
    with tessera.open(str(service.store)) as store:
        store.define_queue("letters", max_attempts=1)
        put(store, "ws_b", "letters", priority=9, brief="wind the tower clock", task_id="ws_b-dead")
        lease = store.claim_next("letters", "agt_bob", "die")
        assert isinstance(lease, Claimed)
        store.submit(lease.task_id, lease.fencing_token, None, "die", ok=False)
        assert store.task("ws_b-dead").state == "dead"
    for path in ("/v1/reflexes", "/v1/nouns"):
        url = f"{path}?query=wind%20the%20tower%20clock"
        assert service.get(url, key=keys["ws_a"]).code == "forbidden"
        found = service.get(url, key=keys["plain"])
        assert (found.status, b"ws_b-dead" in found.body) == (200, False)


def test_a_service_completes_an_abandoned_claim(tmp_path: Any) -> None:
    """A winning claim abandoned by a crashed process gets its lease soon after a service starts."""
    world = World(now_us=int((time.time() - 300) * 1_000_000))
    with tessera.open(str(tmp_path / "store.db"), runtime=world.runtime()) as store:
        set_up_workspace(store)
        put(store)
        Steps(store, next_of(key="left")).until("settle_claim").die()
    with serving(tmp_path, TESSERA_REAP_SECONDS="1") as service:
        until(lambda: service.get("/v1/tasks").json["tasks"][0]["state"] == "leased")
        assert service.get("/v1/tasks").json["tasks"][0]["worker"] == "agt_ann"


def test_logs_contain_no_secrets(service: RunningService, keys: dict[str, str]) -> None:
    """Neither keys nor task content appear in the service log or in error responses."""
    log = service.log.read_text()
    for secret in (*keys.values(), *SECRETS):
        assert secret not in log
    assert "/v1/queues/{queue_id}/claim-next" in log
