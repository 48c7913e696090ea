"""Fuzzing with Schemathesis: every response matches the OpenAPI document and is never a 5xx."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from http import HTTPStatus
from typing import Any

import pytest
import requests
import schemathesis
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st
from schemathesis.checks import CHECKS, load_all_checks
from schemathesis.generation import GenerationMode
from schemathesis.schemas import APIOperation

from tessera.core.limits import WAIT_SECONDS_MAX
from tessera.server.openapi.document import encoded
from tests.server.openapi.populated_service import PopulatedService, populated_service
from tests.server.running import HOST

pytestmark = [pytest.mark.slow, pytest.mark.external]

LONG = os.environ.get("TESSERA_LONG") == "1"
EXAMPLES = {"admin": 100, "worker": 60, "none": 20} if LONG else {"admin": 5, "worker": 4, "none": 2}
ANY = {"type": "string"}


def _operations() -> dict[str, APIOperation[Any, Any, Any]]:
    """Return the operations by label, without security schemes, because the test supplies its own keys."""
    description = json.loads(encoded())
    for methods in description["paths"].values():
        for operation in methods.values():
            del operation["security"]
    schema = schemathesis.openapi.from_dict(description)
    return {found.ok().label: found.ok() for found in schema.get_all_operations()}


OPERATIONS = _operations()
load_all_checks()
CHECKED = [
    CHECKS.get_one(name)
    for name in (
        "not_a_server_error",
        "status_code_conformance",
        "content_type_conformance",
        "response_headers_conformance",
        "response_schema_conformance",
        "negative_data_rejection",
    )
]
SKIPPED_CHECKS = {
    # A byte range of a document need not match the document's schema.
    HTTPStatus.PARTIAL_CONTENT: CHECKS.get_one("response_schema_conformance"),
    # 414 is a rejection, but the check does not count it as one.
    HTTPStatus.REQUEST_URI_TOO_LONG: CHECKS.get_one("negative_data_rejection"),
}
WAITS = {"wait", "wait_seconds"}


@pytest.fixture(scope="module")
def populated(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PopulatedService]:
    """Share one populated service, so that routes see each other's changes."""
    with populated_service(tmp_path_factory.mktemp("town")) as populated:
        yield populated


@pytest.fixture(scope="module")
def session() -> Iterator[requests.Session]:
    """Provide a session with keep-alive connections."""
    with requests.Session() as session:
        yield session


@pytest.mark.parametrize("key", EXAMPLES)
@pytest.mark.parametrize("label", OPERATIONS)
def test_every_response_is_documented(
    populated: PopulatedService, session: requests.Session, label: str, key: str
) -> None:
    """Valid and invalid requests, with an admin, worker or invalid key, get documented responses.

    Requests that violate a schema are rejected.
    """

    @settings(
        max_examples=EXAMPLES[key],
        derandomize=not LONG,
        print_blob=True,
        deadline=None,
        database=None,
        suppress_health_check=list(HealthCheck),
        phases=[Phase.generate],
    )
    @given(data=st.data())
    def send(data: st.DataObject) -> None:
        fits = not _can_be_invalid(label) or data.draw(st.booleans())
        mode = GenerationMode.POSITIVE if fits else GenerationMode.NEGATIVE
        case = data.draw(OPERATIONS[label].as_strategy(generation_mode=mode))
        for container in (case.path_parameters, case.query, case.headers, case.body):
            _disable_waiting(container)
            if fits:
                _use_existing_ids(container, populated.known, data)
        case.headers["Authorization"] = data.draw(st.sampled_from(populated.keys[key]))
        response = case.call(base_url=f"http://{HOST}:{populated.service.port}", session=session, timeout=120)
        skipped = SKIPPED_CHECKS.get(response.status_code)
        if any(value in (None, "null") for value in (case.query or {}).values()):
            skipped = skipped or CHECKS.get_one("negative_data_rejection")  # `null` omits an optional number
        case.validate_response(response, checks=[check for check in CHECKED if check is not skipped])

    send()


def _can_be_invalid(label: str) -> bool:
    """Return True if any input can violate the schema. Raw bytes and unconstrained strings cannot."""
    raw = OPERATIONS[label].definition.raw
    bodies = raw.get("requestBody", {}).get("content", {}).values()
    return any(parameter["schema"] != ANY for parameter in raw["parameters"]) or any(
        item["schema"] for item in bodies
    )


def _disable_waiting(value: Any) -> None:
    """Turn off long polling and streaming, which would hang. Streams are covered by test_streams.py."""
    if not hasattr(value, "items"):
        return
    for name, item in list(value.items()):
        if name in WAITS and isinstance(item, int | float) and 0 <= item <= WAIT_SECONDS_MAX:
            value[name] = 0
        elif name == "follow" and str(item).lower() in ("true", "1"):
            value[name] = "false"


def _use_existing_ids(value: Any, known: dict[str, list[Any]], data: st.DataObject) -> None:
    """Replace some generated values with ids that exist in the store."""
    if isinstance(value, list):
        for item in value[:2]:
            _use_existing_ids(item, known, data)
    if not hasattr(value, "items"):
        return
    for name, item in list(value.items()):
        if name in known and data.draw(st.booleans()):
            value[name] = data.draw(st.sampled_from(known[name]))
        else:
            _use_existing_ids(item, known, data)
