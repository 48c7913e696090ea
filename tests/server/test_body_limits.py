"""The limit on the number of arrays and objects in a request body."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tessera.core.documents import json_size
from tessera.core.documents.json_size import PARTS_PER_BODY_MAX, check_container_count
from tessera.core.errors import InvalidRequest
from tests.server.running import RunningService
from tests.server.tools import ACCEPT

TOO_MANY = "the body contains more than 200,000 lists and objects in total; split the request"
TEXT = st.text() | st.text('"\\[{]},:/u', max_size=20)
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | TEXT,
    lambda inner: st.lists(inner) | st.dictionaries(TEXT, inner),
    max_leaves=40,
)


def count_containers(value: Any) -> int:
    """Count the arrays and objects in a value."""
    if isinstance(value, dict):
        return 1 + sum(map(count_containers, value.values()))
    return 1 + sum(map(count_containers, value)) if isinstance(value, list) else 0


@given(JSON, st.booleans())
def test_the_brackets_outside_of_strings_are_counted(value: Any, ascii: bool) -> None:
    """The count is exact for any JSON, whatever its strings and keys contain."""
    structure = json_size._brackets(json.dumps(value, ensure_ascii=ascii).encode())
    assert json_size._count_opening(structure) == len(structure) / 2 == count_containers(value)


@pytest.mark.parametrize("body", [b"[]", b"{}", b'{"a":1}', b"[", b"]["])
def test_the_container_limit_is_exact(body: bytes) -> None:
    """A body at the limit is accepted and one over it is rejected, even if it is malformed."""
    check_container_count(b",".join([body] * PARTS_PER_BODY_MAX))
    with pytest.raises(InvalidRequest) as raised:
        check_container_count(b",".join([body] * (PARTS_PER_BODY_MAX + 1)))
    assert raised.value.detail == TOO_MANY


def test_the_limit_is_checked_before_parsing(service: RunningService) -> None:
    """The limit is checked before parsing, on operation routes and on /mcp."""
    for path, headers in (("/v1/tasks", {}), ("/v1/tasks/batch", {}), ("/mcp", ACCEPT)):
        for body in (b"[" * (PARTS_PER_BODY_MAX + 1), b'{"a": [' + b"[]," * 1_000_000):
            reply = service.post(path, body, headers=headers)
            assert (reply.status, reply.code, reply.json["detail"]) == (400, "invalid_request", TOO_MANY)


@pytest.mark.costly
def test_large_legitimate_bodies_are_accepted(service: RunningService) -> None:
    """Large but legitimate bodies are stored."""
    service.queue("parts")
    for value in (
        "[{,}]" * 200_000,
        [{"place": n, "tags": ["a"]} for n in range(10_000)],
        [1] * 500_000,
        [[1, 2]] * 170_000,
    ):
        reply = service.post("/v1/tasks", {"queue": "parts", "kind": "k", "brief": {"value": value}})
        assert reply.status == 201
    task = {"queue": "parts", "kind": "k", "brief": {"value": [[1, 2]] * 50}}
    assert service.post("/v1/tasks/batch", {"tasks": [task] * 1_000}).status == 201
