"""The MCP tool schemas agree with the operations' requests and responses."""

from __future__ import annotations

import json
from typing import Any, get_args

import jsonschema_rs
import pytest

import tessera
from tessera.api.operations import OPERATIONS
from tessera.core.errors import REGISTRY, InvalidRequest, StaleLease, TesseraError
from tessera.mcp import tool_server, tool_texts
from tessera.mcp.short_tools import short_catalog
from tessera.mcp.tool_catalog import catalog, problem
from tessera.queue.models import Empty
from tessera.team.joined.tools import tool_sets
from tests.support import tool_rules

CORE_TOOLS = ["queues", "claim", "heartbeat", "submit", "split", "park", "resume"]
LEASE = {"task_id": "t_1", "fencing_token": 1}
VALID_ARGUMENTS: dict[str, dict[str, Any]] = {
    "queues": {}, "claim": {"worker": "w", "queue": "q", "kinds": ["k"], "wait_seconds": 25},
    "heartbeat": LEASE, "submit": {**LEASE, "output": {"a": [1]}, "idempotency_key": "t_1:1"},
    "split": {**LEASE, "children": [{"brief": {}}, {"brief": {}, "kind": "k", "after": [0]}]},
    "park": {**LEASE, "reason": "?", "resume_within": 1.5, "input_schema": {"type": "string"}},
    "resume": {"task_id": "t_1", "input": None, "park": 1},
    "enqueue": {"queue": "q", "kind": "k", "brief": {}, "priority": 3, "depends_on": ["t_1"]},
    "define_schedule": {
        "name": "s", "every_seconds": 900, "task": {"queue": "q", "kind": "k", "brief": {}, "title": "t"}
    },
    "schedules": {"limit": 3}, "task": {"task_id": "t_1", "wait": 1}, "results": {"task_id": "t_1"},
    "release": LEASE, "claim_next": {"queue_id": "q", "agent_id": "agt_a", "idempotency_key": "k"},
    "cancel": {"task_id": "t_1", "reason": "?"}, "get_record": {"store": "s", "key": "k"},
    "put_record": {"store": "s", "key": "k", "value": 1}, "list_records": {"store": "s"},
    "record_history": {"store": "s", "key": "k"}, "feeds": {}, "poll_feed": {"feed": "f", "after": 3},
    "publish_feed": {"feed": "f", "payload": 1}, "search_nouns": {"query": "w", "store": "s", "limit": 3},
    "noun": {"place": "nouns", "key": "k", "home": "bucket"},
    "read_noun": {"place": "nouns", "key": "k", "first": 3}, "match_reflex": {"query": "w"},
}  # fmt: skip


def nodes(schema: Any) -> list[dict[str, Any]]:
    """Return every object in a schema, including the root."""
    if isinstance(schema, list):
        return [node for item in schema for node in nodes(item)]
    if not isinstance(schema, dict):
        return []
    return [schema, *(node for item in schema.values() for node in nodes(item))]


def test_tool_sets_match_the_surface() -> None:
    """The core set has seven tools, the wide set adds those marked in `OPERATIONS`, and all are described."""
    assert list(catalog(False)) == CORE_TOOLS
    assert set(catalog(True)) == {row.name for row in OPERATIONS.values() if row.tool} == set(VALID_ARGUMENTS)
    assert set(catalog(True)) == set(tool_texts.DESCRIPTIONS) == set(tool_texts.TITLES)


@pytest.mark.parametrize("name", sorted(VALID_ARGUMENTS))
def test_schemas_and_operations_accept_the_same_arguments(name: str) -> None:
    """The schema and the operation both accept valid arguments and reject unknown or missing ones."""
    tool = catalog(True)[name]
    validator = jsonschema_rs.validator_for(tool.takes)
    assert validator.is_valid(VALID_ARGUMENTS[name])
    assert isinstance(tool.ask(VALID_ARGUMENTS[name])[0], tool.row.request)
    assert not validator.is_valid({**VALID_ARGUMENTS[name], "unknown": 1})
    with pytest.raises(InvalidRequest, match="unknown"):
        tool.ask({**VALID_ARGUMENTS[name], "unknown": 1})
    for left_out in set(tool.takes.get("required", [])) - {"idempotency_key"}:
        less = {key: value for key, value in VALID_ARGUMENTS[name].items() if key != left_out}
        assert not validator.is_valid(less)
        with pytest.raises(InvalidRequest, match=left_out):
            tool.ask(less)


@pytest.mark.parametrize("name", sorted(VALID_ARGUMENTS))
def test_schemas_allow_no_additional_properties(name: str) -> None:
    """No object allows additional properties, and every description belongs to an existing field."""
    tool = catalog(True)[name]
    closed = [node for node in nodes([tool.takes, tool.gives]) if isinstance(node.get("properties"), dict)]
    assert closed
    assert all(node["additionalProperties"] is False for node in closed)
    descriptions = {
        node["description"] for node in nodes(tool.takes) if isinstance(node.get("description"), str)
    }
    assert {text for field, text in tool_texts.FIELDS.get(name, {}).items() if "." in field} <= descriptions
    assert "$ref" not in json.dumps([tool.takes, tool.gives])


@pytest.mark.parametrize("form", ["all", "short-all"])
def test_every_argument_declares_its_type(form: tool_server.Form) -> None:
    """Some clients send an argument without a type as a string."""
    for tool in json.loads(tool_sets.tool_list(form)):
        for node in nodes(tool["inputSchema"]):
            for name, field in node.get("properties", {}).items():
                assert field.keys() & {"type", "enum"}, (tool["name"], name)


@pytest.mark.parametrize("form", get_args(tool_server.Form))
def test_model_apis_accept_every_tool(form: tool_server.Form) -> None:
    assert len(list(tool_rules.refusals("a.b", {"properties": {"a/b": {"type": "array"}}}))) == 4
    for tool in json.loads(tool_sets.tool_list(form)):
        assert list(tool_rules.refusals(f"mcp__tessera__{tool['name']}", tool["inputSchema"])) == []


def test_waits_are_limited_to_25_seconds() -> None:
    """The schema and the operation both limit waits to 25 seconds."""
    for name, field in (("claim", "wait_seconds"), ("task", "wait"), ("poll_feed", "wait")):
        tool = catalog(True)[name]
        assert tool.takes["properties"][field]["maximum"] == 25
        for seconds in (26, 60):
            with pytest.raises(InvalidRequest, match="at most 25"):
                tool.ask({**VALID_ARGUMENTS[name], field: seconds})


def test_empty_claim_returns_an_object() -> None:
    """An empty claim is a null lease with a retry delay."""
    claim = catalog(False)["claim"]
    response = json.loads(claim.encode(Empty(7)))
    assert response == {"lease": None, "retry_after_seconds": 7}
    assert jsonschema_rs.validator_for(claim.gives).is_valid(response)


def test_misspelt_argument_gets_a_suggestion() -> None:
    """The error for a misspelt argument suggests the correct name."""
    with pytest.raises(InvalidRequest, match=r"^Unknown field 'wroker': did you mean 'worker'\?$"):
        catalog(False)["claim"].ask({"queue": "q", "wroker": "w"})


@pytest.mark.parametrize("code", sorted(set(REGISTRY) - {"method_not_allowed", "range_not_satisfiable"}))
def test_every_error_has_a_next_step(code: str) -> None:
    """Every error code that a tool can return has its own next step."""
    document = json.loads(problem(REGISTRY[code]()))
    assert document["code"] == code
    assert document["next"] == tool_texts.NEXT[code]


def test_internal_error_detail_is_hidden() -> None:
    """The detail of an internal error is hidden; that of other errors is shown."""
    assert "secret" not in problem(TesseraError("secret")).decode()
    assert json.loads(problem(StaleLease("it is over")))["detail"] == "it is over"


def test_an_optional_schema_can_be_null() -> None:
    (park,) = (tool for tool in json.loads(tool_sets.tool_list("all")) if tool["name"] == "park")

    assert "null" in park["inputSchema"]["properties"]["input_schema"]["type"]


def test_a_result_has_every_field_of_its_model(tmp_path):
    tool = catalog(False)["queues"]
    with tessera.open(tmp_path / "store.db") as store:
        store.define_queue("q", max_crashes=3)
        result = json.loads(tool.encode(store.queues_page()))

    assert result["queues"][0]["max_crashes"] == 3
    jsonschema_rs.validate(tool.gives, result)


@pytest.mark.parametrize(
    ("name", "field"),
    [("claim", "addresses"), ("claim", "runner"), ("enqueue", "sender"), ("park", "purpose")],
)
def test_a_model_cannot_set_the_servers_fields(name, field):
    tool = catalog(True)[name]

    assert field not in tool.takes["properties"]
    with pytest.raises(InvalidRequest, match=f"Unknown field '{field}'"):
        tool.ask({**VALID_ARGUMENTS[name], field: "x"})


def test_a_task_that_expires_matches_the_short_tools_schema(tmp_path):
    tool = short_catalog(True)["task"]
    with tessera.open(tmp_path / "store.db") as store:
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={}, task_id="t", cancel_after_seconds=60)
        result = json.loads(tool.encode(store.task("t"), short=True))

    assert "cancel_at" in result
    jsonschema_rs.validate(tool.gives, result)
