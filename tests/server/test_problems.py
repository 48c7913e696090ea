"""HTTP errors are problem documents with the right status and no leaked details."""

from __future__ import annotations

import socket
import sqlite3
import time
from email.utils import parsedate_to_datetime
from http import HTTPStatus

import pytest

from tessera.api.operations import OPERATIONS
from tessera.server.http.routes import Routes
from tests.server.running import RunningService, read_reply

TEMPLATES = {route.template: route for route in Routes(OPERATIONS.values())}


def test_an_unknown_path_is_not_found(service: RunningService) -> None:
    """An unknown path gives `not_found`, with or without a key."""
    for path in ("/nothing", "/v1", "/v1/tasks/", "/v1/nothing", "/v1/tasks/a/b/c", "/V1/tasks"):
        reply = service.get(path)
        assert reply.code == "not_found"
        assert "see /docs" in reply.json["detail"]
        assert service.get(path, key=None).status == 404


@pytest.mark.parametrize("template", TEMPLATES)
def test_h08_an_unsupported_method_lists_the_allowed_ones(service: RunningService, template: str) -> None:
    """H08: an unsupported method gives `method_not_allowed`, with the same `Allow` header as OPTIONS."""
    path = template.replace("{", "").replace("}", "")
    allowed = TEMPLATES[template].allow
    for method in {"GET", "POST", "PUT", "DELETE", "PATCH", "HEAD"} - set(allowed.split(", ")):
        reply = service.call(method, path)
        assert reply.status == 405
        assert reply.headers["allow"] == allowed
        assert method == "HEAD" or reply.code == "method_not_allowed"
        assert method == "HEAD" or "Allow" in reply.json["detail"]
    options = service.call("OPTIONS", path, key=None)
    assert (options.status, options.headers["allow"]) == (204, allowed)


def test_a_misspelled_field_gets_a_suggestion(service: RunningService) -> None:
    """An unknown field gets a suggestion. Otherwise the error lists the fields accepted in that place."""
    assert (
        service.post("/v1/tasks", {"queu": "q"}).json["detail"]
        == "Unknown field 'queu': did you mean 'queue'?"
    )
    assert service.get("/v1/tasks?limt=3").json["detail"] == "Unknown field 'limt': did you mean 'limit'?"
    taken = "(optional: after, kind, labels, limit, queue, results, state)"
    assert service.get("/v1/tasks?colour=red").json["detail"] == f"Unknown field 'colour' {taken}"
    taken = "(required: value; optional: expected_version)"
    assert service.post("/v1/stores/s/records/k", {"x": 1}).json["detail"] == f"Unknown field 'x' {taken}"
    taken = "(required: fencing_token, task_id; optional: error, ok, output, retry)"
    detail = service.post("/v1/tasks/submit", {"result": 1}).json["detail"]
    assert detail == f"Unknown field 'result' {taken}"
    lacking = service.post("/v1/tasks", {"queue": "q"}).json["detail"]
    assert lacking.startswith("Field 'kind' is missing (required: brief, kind, queue; optional: ")


def test_truncated_json_is_reported(service: RunningService) -> None:
    """A truncated body is reported as such."""
    assert service.post("/v1/tasks", b'{"queue": "q"').json["detail"] == "Unexpected end of JSON"


def test_get_on_a_write_route_changes_nothing(service: RunningService) -> None:
    """GET on a write route changes neither counts nor the event log."""
    service.queue("untouched")
    service.enqueue("untouched")
    before = service.get("/v1/events?limit=10000").json["events"][-1]["seq"]
    for template in TEMPLATES:
        if "GET" not in TEMPLATES[template].targets:
            assert service.get(template.replace("{", "").replace("}", "")).status == 405

    assert service.get("/v1/events?limit=10000").json["events"][-1]["seq"] == before


def test_head_is_get_without_the_body(service: RunningService) -> None:
    """HEAD returns the headers of GET and no body."""
    whole = service.get("/v1/queues")
    head = service.call("HEAD", "/v1/queues")

    assert head.body == b""
    assert head.status == whole.status == 200
    assert head.headers["content-length"] == whole.headers["content-length"] == str(len(whole.body))


@pytest.mark.parametrize(
    ("body", "status"),
    [
        (b"", 400),
        (b"null", 400),
        (b"[]", 400),
        (b"{", 400),
        (b'{"queue": "q"} x', 400),
        (b'{"queue": "problems", "kind": "k", "brief": {}, "colour": "red"}', 400),
        (b'{"queue": "problems", "kind": "k", "brief": []}', 400),
        (b'{"queue": "problems", "kind": "k", "brief": {}, "priority": 1.5}', 400),
        (b'{"queue": "problems", "kind": "k", "brief": {}, "priority": 2147483648}', 400),
        (b'{"queue": "problems", "kind": "k", "brief": {}, "task_id": "claim"}', 400),
        (b'{"queue": "problems\\n", "kind": "k", "brief": {}}', 400),
        (b'{"queue": "problems", "kind": "k", "brief": {"a": NaN}}', 400),
        (b'{"queue": "problems", "kind": "k", "brief": {"a": 9007199254740993}}', 400),
        (b'{"queue": "nowhere", "kind": "k", "brief": {}}', 404),
    ],
)
def test_h08_invalid_input_gives_400_with_its_location(
    service: RunningService, body: bytes, status: int
) -> None:
    """H08: invalid input gives 400 (never 422) with its location. A missing resource gives 404."""
    service.queue("problems")
    reply = service.post("/v1/tasks", body, headers={"content-type": "application/json"})

    assert reply.status == status
    assert reply.code == ("invalid_request" if status == 400 else "not_found")
    assert reply.json["definite"] is True


@pytest.mark.parametrize("path", [
    "/v1/tasks?limit=0", "/v1/tasks?limit=1001", "/v1/tasks?limit=x", "/v1/tasks?limit=1&limit=2",
    "/v1/tasks?colour=red", "/v1/tasks?state=finished", "/v1/tasks?limit", "/v1/tasks?kind=%ff",
    "/v1/events?after=-1", "/v1/events?limit=10001", "/v1/tasks/x?task_id=y", "/v1/tasks/x?wait=31",
    "/v1/tasks/x?wait=nan", "/v1/counts?recount=perhaps", "/v1/tasks/%ff",
])  # fmt: skip
def test_an_invalid_query_is_rejected(service: RunningService, path: str) -> None:
    """Unknown, repeated, mistyped and out-of-range query parameters give 400."""
    assert service.get(path).code == "invalid_request"


def test_a_write_route_rejects_a_query_string(service: RunningService) -> None:
    """An unexpected query string is rejected, not ignored."""
    assert service.post("/v1/tasks/claim?queue=q", {"queue": "q", "worker": "w"}).code == "invalid_request"


def test_a_path_parameter_in_the_body_is_rejected(service: RunningService) -> None:
    """A path parameter repeated in the body is rejected."""
    reply = service.post("/v1/jobs/one", {"job_id": "two", "status": "completed"})

    assert reply.code == "invalid_request"
    assert "path" in reply.json["detail"]


def test_an_idempotency_key_is_a_header(service: RunningService) -> None:
    """A submit's idempotency key must be sent in exactly one header, and not in the body."""
    service.queue("headers")
    task = service.enqueue("headers")
    service.claim("headers")
    body = {"task_id": task, "fencing_token": 1}

    assert service.post("/v1/tasks/submit", {**body, "idempotency_key": "a"}).code == "invalid_request"
    assert service.post("/v1/tasks/submit", body).code == "invalid_request"
    assert service.get(f"/v1/tasks/{task}/results").json["results"] == []


@pytest.mark.costly
def test_h08_an_internal_error_reveals_no_details(own_service: RunningService) -> None:
    """H08: a corrupted store gives 500 `internal` with the traceback only in the log. The service
    continues.
    """
    own_service.queue("q")
    broken = sqlite3.connect(own_service.store)
    with broken:
        broken.execute("drop table briefs")
    broken.close()

    reply = own_service.post("/v1/tasks", {"queue": "q", "kind": "k", "brief": {"needle": 1}})

    assert (reply.status, reply.code) == (500, "internal")
    assert reply.json["detail"] == "An unexpected error occurred."
    assert reply.json["definite"] is False
    assert "Traceback" in own_service.log.read_text()
    assert "needle" not in own_service.log.read_text()
    assert own_service.get("/healthz").status == 200


def test_non_http_input_gets_a_problem_document(service: RunningService) -> None:
    """Input that is not HTTP gets a problem document, and the connection closes."""
    with service.raw(b"HELLO\r\n\r\n") as sock:
        reply = read_reply(sock)
        assert reply.code == "invalid_request"
        assert reply.headers["connection"] == "close"
        sock.shutdown(socket.SHUT_WR)
        assert sock.recv(1) == b""


def test_request_ids_are_logged(service: RunningService) -> None:
    """A response's request id is logged with the route template, but not the path or query."""
    reply = service.get("/v1/tasks/very-secret-path?wait=0")
    request_id = reply.headers["x-request-id"]
    service.get("/v1/nothing/very-secret-path?very-secret-query=1")
    while request_id not in (text := service.log.read_text()):
        service.get("/healthz")

    assert f"{request_id} GET /v1/tasks/{{task_id}} 404" in text
    assert "very-secret" not in text


@pytest.mark.parametrize("path", ["/healthz", "/v1/nothing", "/v1/queues"])
def test_responses_have_a_date_and_problems_a_title(service: RunningService, path: str) -> None:
    """`Date` is the time of the response, and a problem's title is its status phrase."""
    before = time.time()
    reply = service.get(path)

    assert before - 60 < parsedate_to_datetime(reply.headers["date"]).timestamp() <= time.time()
    if reply.status != 200:
        assert reply.json["title"] == HTTPStatus(reply.status).phrase
