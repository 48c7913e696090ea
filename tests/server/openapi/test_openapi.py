"""The OpenAPI document is complete, accurate and the same however it is obtained."""

from __future__ import annotations

import importlib
import json
import pkgutil
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jsonschema
import pytest

import tessera.server
from generators.error_scan import raised_by
from tessera import models
from tessera.api.operations import OPERATIONS
from tessera.core.errors import KINDS, RateLimited, UnsupportedMedia
from tessera.queue.models import Claim
from tessera.server.http.routes import BUILTIN_ROUTES
from tessera.server.openapi.document import document
from tessera.server.openapi.responses import http_errors
from tests.server.operation_data import ROWS, OperationData, call_operation
from tests.server.running import Reply, RunningService, serving
from tests.support.operation_records import RECORDS
from tests.support.refusals import EVERY_VERB

DOCUMENTED = {
    operation["operationId"]: (path, method, operation)
    for path, methods in document()["paths"].items()
    for method, operation in methods.items()
}


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningService]:
    """Run a service for this module."""
    with serving(tmp_path_factory.mktemp("service")) as running:
        yield running


def validator(schema: dict[str, Any]) -> jsonschema.Draft202012Validator:
    """Return a validator for a schema in the document."""
    return jsonschema.Draft202012Validator({**schema, "components": document()["components"]})


def resolve(part: dict[str, Any]) -> dict[str, Any]:
    """Resolve a `$ref` in the document."""
    if "$ref" not in part:
        return part
    _, kind, name = part["$ref"][2:].split("/")
    return dict(document()["components"][kind][name])


def operation_of(name: str) -> dict[str, Any]:
    """Return a row's OpenAPI operation, which a row with a flag shares with its default row."""
    row = ROWS[name]
    return dict(document()["paths"][row.path][row.method.lower()])


@pytest.mark.parametrize("name", ROWS)
def test_every_operation_is_documented(name: str) -> None:
    """Each HTTP row is an operation or a flag of one, and each request field is documented exactly once."""
    row = ROWS[name]
    operation = operation_of(name)
    parameters = {parameter["name"].lower().replace("-", "_") for parameter in operation["parameters"]}
    if row.flag is None:
        assert operation["operationId"] == name
    else:
        assert row.flag in parameters
    body: set[str] = set()
    if row.body == "json" and row.method != "GET":
        (content,) = operation["requestBody"]["content"].values()
        body = set(resolve(content["schema"])["properties"])
    fields = set(row.request.__struct_fields__) - ({"content_type"} if row.body == "bytes" else set())
    assert fields <= parameters | body
    assert not parameters & body


def test_every_route_is_documented(service: RunningService) -> None:
    """Every path in the service's source is a page or is documented, and every documented path is served."""
    paths = set()
    for module in pkgutil.walk_packages(tessera.server.__path__, "tessera.server."):
        values = vars(importlib.import_module(module.name)).values()
        paths |= {
            entry.rstrip("/")
            for entry in values
            if isinstance(entry, str) and re.fullmatch(r"/[a-z]+(\.json)?/?", entry)
        }
    assert {"/healthz", "/mcp", "/openapi.json"} <= paths
    assert paths <= set(document()["paths"])
    for path in document()["paths"]:
        assert service.call("OPTIONS", path.replace("{", "").replace("}", "")).status == 204, path


@pytest.mark.parametrize("name", OPERATIONS)
def test_scanned_errors_match_those_raised_in_tests(name: str) -> None:
    """The errors found by the scan are exactly those that the operation's tests provoke.

    For an operation that returns some errors as results, the scan may find more, since it cannot see catches.
    """
    found = {kind.code for kind in raised_by(OPERATIONS[name])}
    common_errors = EVERY_VERB | {"invalid_request"}  # raised by validation, before any operation runs
    if OPERATIONS[name].response.__struct_config__.tag is not None:
        assert RECORDS[name].refusals - common_errors <= found
        return
    assert found - common_errors == RECORDS[name].refusals - common_errors


def test_the_http_layer_adds_its_errors() -> None:
    """The HTTP layer adds 429 where a key is needed and 415 where there is a body. Batches add no more."""
    assert RateLimited in http_errors(OPERATIONS["queues"])
    assert RateLimited not in http_errors(OPERATIONS["health"])
    assert UnsupportedMedia in http_errors(OPERATIONS["put_blob"])
    assert UnsupportedMedia not in http_errors(OPERATIONS["get_blob"])
    assert {kind.status for kind in http_errors(OPERATIONS["submit_batch"])} == {
        400,
        401,
        403,
        414,
        415,
        429,
        431,
        500,
        503,
    }


@pytest.mark.parametrize("name", DOCUMENTED)
def test_every_error_is_a_problem_document(name: str) -> None:
    """Each documented 4xx and 5xx response is a problem document with matching codes and an example."""
    _, _, operation = DOCUMENTED[name]
    for status, response in operation["responses"].items():
        if int(status) < 400:
            continue
        content = resolve(response)["content"]["application/problem+json"]
        for code, example in content["examples"].items():
            assert (code, int(status)) in {(kind.code, kind.status) for kind in KINDS}
            assert example["value"]["status"] == int(status)


def _contents() -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield every request and response body in the document, with its location."""
    for name, (_, _, operation) in DOCUMENTED.items():
        bodies = [operation["requestBody"]] if "requestBody" in operation else []
        for body in [*bodies, *map(resolve, operation["responses"].values())]:
            for media_type, content in body.get("content", {}).items():
                yield f"{name} {media_type}", content


def test_every_example_matches_its_schema() -> None:
    """Every JSON body and required parameter has an example that matches its schema."""
    for _, _, operation in DOCUMENTED.values():
        for parameter in operation["parameters"]:
            if parameter.get("required"):
                validator(parameter["schema"]).validate(parameter["example"])
    for location, content in _contents():
        values = [example["value"] for example in content.get("examples", {}).values()]
        values += [content["example"]] if "example" in content else []
        assert values or "json" not in location or content["schema"] == {}, location
        for value in values:
            validator(content["schema"]).validate(value)


def test_every_parameter_has_a_description() -> None:
    """Every path, query and header parameter has a description."""
    silent = {
        (name, parameter["name"])
        for name, (_, _, operation) in DOCUMENTED.items()
        for parameter in operation["parameters"]
        if not parameter["description"]
    }
    assert silent == set()


def test_request_examples_are_valid() -> None:
    """The request models accept their examples."""
    for name, row in ROWS.items():
        _, _, operation = DOCUMENTED.get(name, ("", "", {}))
        content = operation.get("requestBody", {}).get("content", {}).get("application/json")
        if content is not None:
            path_values = {
                parameter["name"]: parameter["example"]
                for parameter in operation["parameters"]
                if parameter["in"] == "path"
            }
            models.decode(json.dumps({**content["example"], **path_values}).encode(), row.request)


def assert_documented(name: str, reply: Reply) -> None:
    """Check that a response's status, headers, media type and body match the document."""
    response = resolve(operation_of(name)["responses"][str(reply.status)])
    for header, described in response["headers"].items():
        if resolve(described).get("required"):
            assert header.lower() in reply.headers
    content = response.get("content", {})
    if not content:
        assert reply.body == b""
        return
    media = content.get(reply.headers["content-type"], content.get("*/*"))
    assert media is not None, reply.headers["content-type"]
    if "json" in reply.headers["content-type"]:
        validator(media["schema"]).validate(reply.json)


@pytest.mark.costly
@pytest.mark.parametrize("name", ROWS)
def test_every_response_matches_the_document(service: RunningService, name: str) -> None:
    """A real response from each operation matches the document."""
    data = OperationData(service)
    row = ROWS[name]
    worker = row.needs.startswith("the key that claimed") or issubclass(row.request, Claim)
    reply = call_operation(data, row, data.worker_key if worker else service.admin)

    assert reply.status == row.status
    assert_documented(name, reply)


def test_replayed_empty_and_partial_responses_match_the_document(service: RunningService) -> None:
    """Replayed, empty and partial responses match the document."""
    data = OperationData(service)
    blob = data.blob()
    key = data.object()
    task = data.ready()
    spec = {"queue": data.queue, "kind": "k", "brief": {}, "task_id": task}
    lease = data.leased()
    job = {"task_id": lease, "fencing_token": 1, "job_id": f"{lease}-job", "model": "m"}
    service.post("/v1/jobs", job, key=data.worker_key)
    path = f"/v1/blobs/{blob}"
    object_path = f"/v1/buckets/nouns/objects/{key}"
    empty = service.queue(f"{data.queue}-empty")
    replies = [
        ("enqueue", 200, service.post("/v1/tasks", spec)),
        ("register_job", 200, service.post("/v1/jobs", job, key=data.worker_key)),
        ("claim", 204, service.claim(empty)),
        ("get_blob", 206, service.get(path, headers={"range": "bytes=0-1"})),
        ("get_blob", 304, service.get(path, headers={"if-none-match": f'"{blob}"'})),
        ("get_blob", 416, service.get(path, headers={"range": "bytes=9999-"})),
        ("get_object", 206, service.get(object_path, headers={"range": "bytes=0-1"})),
        ("put_object", 409, service.post(object_path, b"other")),
    ]

    for name, status, reply in replies:
        assert reply.status == status, (name, reply.body)
        assert_documented(name, reply)


@pytest.mark.costly
def test_the_document_needs_no_key(service: RunningService) -> None:
    """`/openapi.json` needs no key, matches the command's output, and is read-only."""
    reply = service.get("/openapi.json", key=None)
    assert reply.headers["content-type"] == "application/json"
    assert reply.json == document()
    printed = subprocess.run(
        [sys.executable, "-m", "tessera.cli.main", "openapi"],
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert json.loads(printed.stdout) == document()
    assert service.call("HEAD", "/openapi.json", key=None).body == b""
    refused = service.post("/openapi.json", key=None)
    assert (refused.status, refused.headers["allow"]) == (405, "GET, HEAD, OPTIONS")
    assert service.get("/openapi.json?key=x", key=None).code == "unauthorized"


@pytest.mark.costly
def test_the_document_requires_the_edge_secret(tmp_path: Path) -> None:
    """With an edge secret, the document is served only through the edge, and describes the secret."""
    with serving(tmp_path, TESSERA_EDGE_SECRET="e" * 32) as service:
        assert service.get("/openapi.json", key=None).code == "forbidden"
        assert service.get("/openapi.json", key=None, headers={"x-edge-auth": "e" * 32}).status == 200
    assert "403" in document()["paths"]["/openapi.json"]["get"]["responses"]


def test_operations_are_the_http_rows_and_built_in_routes() -> None:
    """The document has exactly one operation per HTTP row without a flag, plus the built-in routes."""
    assert set(DOCUMENTED) == {name for name, row in ROWS.items() if row.flag is None} | {
        own_service.name for own_service in BUILTIN_ROUTES
    }


def test_every_error_status_is_documented() -> None:
    """Every error status is in the document and the error reference. All routes list the common errors."""
    page = (Path(__file__).parents[3] / "docs" / "reference" / "errors.md").read_text(encoding="utf-8")
    statuses = {status for _, _, operation in DOCUMENTED.values() for status in operation["responses"]}
    for kind in KINDS:
        assert f"| `{kind.code}` | {kind.status} |" in page
        assert (
            str(kind.status) in statuses
            or f"{kind.status} with an `Allow`" in document()["info"]["description"]
        )
    for _, _, operation in DOCUMENTED.values():
        assert {"400", "401", "414", "431", "500"} <= operation["responses"].keys()


def test_an_error_narrows_its_status_with_an_enum() -> None:
    """openapi-python-client drops a response whose `allOf` narrows a field with `const`."""
    for _, _, operation in DOCUMENTED.values():
        for status, response in operation["responses"].items():
            if problem := resolve(response).get("content", {}).get("application/problem+json"):
                _, narrowed = problem["schema"]["allOf"]
                assert narrowed["properties"]["status"] == {"type": "integer", "enum": [int(status)]}
