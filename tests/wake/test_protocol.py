"""The wire protocol: strict parsing, ignored fields and error responses."""

from __future__ import annotations

import json
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tessera.wake import protocol
from tessera.wake.errors import (
    InvalidJson,
    InvalidRequest,
    InvalidUtf8,
    LineTooLong,
    MissingCapability,
    ProtocolMismatch,
    UnknownOp,
    WakeError,
)
from tests.wake.conftest import WakeHarness

json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=8,
)


@given(st.binary(max_size=200) | json_values.map(lambda value: json.dumps(value).encode()))
def test_any_line_is_parsed_or_rejected(line: bytes) -> None:
    """The parser returns a JSON object or raises a protocol error, and nothing else."""
    with suppress(InvalidJson, InvalidUtf8, LineTooLong):
        value = protocol.parse(line)
        assert isinstance(value, dict)
        protocol.line_of(value)


@pytest.mark.parametrize(
    ("line", "code"),
    [
        (b'{"op": "ping", "op": "send"}', "invalid_json"),
        (b'{"a": {"b": 1, "b": 2}}', "invalid_json"),
        (b'{"a": NaN}', "invalid_json"),
        (b'{"a": {"n": [1e400]}}', "invalid_json"),
        (b'{"a": -1e400}', "invalid_json"),
        (b'{"a": 18446744073709551616}', "invalid_json"),
        (b'{"a": "\\ud800"}', "invalid_json"),
        (b"[1]", "invalid_json"),
        (b'{"a": "\xff"}', "invalid_utf8"),
        (b'{"a": 1} x', "invalid_json"),
        (b"[" * 60_000, "invalid_json"),
        (b'{"a": "' + b"x" * 140_000 + b'"}', "line_too_long"),
    ],
    ids=str,
)
def test_invalid_lines_are_rejected(line: bytes, code: str) -> None:
    """Duplicate keys, bad numbers, invalid Unicode and oversized input return the right error code."""
    with pytest.raises(WakeError) as raised:
        protocol.parse(line)
    assert raised.value.code == code


@given(st.sampled_from(sorted(protocol.OPERATIONS)), st.dictionaries(st.text(), json_values, max_size=4))
def test_any_fields_are_decoded_or_rejected(op: str, fields: dict) -> None:
    """Arbitrary fields produce a request or InvalidRequest, and no other exception."""
    with suppress(InvalidRequest):
        request = protocol.decode_request({"op": op, **fields}, protocol.OPERATIONS[op])
        assert isinstance(request, protocol.OPERATIONS[op])


def test_version_and_capability_checks(wake_harness: WakeHarness) -> None:
    """A wrong or missing major version, or an unsupported capability, rejects the request first.

    A different minor version and unknown fields are accepted.
    """
    wake_harness.file_endpoint()
    assert wake_harness.call("ping", protocol="0.7", later="field")["capabilities"][:2] == list(
        protocol.REQUIRED
    )
    for changed in ("1.0", 0.1, None, ""):
        with pytest.raises(ProtocolMismatch):
            wake_harness.send(protocol=changed)
    with pytest.raises(ProtocolMismatch):
        wake_harness.do(wake_harness.service.handle({"op": "send"}))
    with pytest.raises(MissingCapability) as raised:
        wake_harness.send(require=["teleport_v9"])
    assert raised.value.extra["missing"] == ["teleport_v9"]
    assert wake_harness.call("history")["high_water"] == 0
    assert wake_harness.send(unknown_field=[1], require=["idempotent_send_v1"])["state"] == "pending"


def test_unknown_operation_is_rejected(wake_harness: WakeHarness) -> None:
    """The error lists the valid operations."""
    for op in ("launch", "__init__", 7, None):
        with pytest.raises(UnknownOp) as raised:
            wake_harness.do(wake_harness.service.handle({"op": op, "protocol": "0.1"}))
        assert "send" in raised.value.extra["ops"]


@pytest.mark.parametrize(
    ("changed", "code"),
    [
        ({"body": "x" * 8_193}, "body_too_large"),
        ({"body": "\u00e9" * 4_097}, "body_too_large"),
        ({"body": ""}, "invalid_request"),
        ({"body": "\n \n"}, "invalid_request"),
        ({"metadata": {"a": "x" * 4_096}}, "metadata_too_large"),
        ({"metadata": []}, "invalid_request"),
        ({"idempotency_key": ""}, "invalid_request"),
        ({"target_repo": "API"}, "unknown_repo"),
        ({"target_repo": "api "}, "unknown_repo"),
        ({"target_repo": "a\npi"}, "invalid_request"),
        ({"sender_repo": "stranger"}, "unknown_repo"),
        ({"endpoint_id": "e_other"}, "unavailable"),
    ],
    ids=str,
)
def test_invalid_sends_are_rejected(wake_harness: WakeHarness, changed: dict, code: str) -> None:
    """Oversized fields, empty bodies and unknown repositories return an error and store nothing."""
    wake_harness.file_endpoint()
    with pytest.raises(WakeError) as raised:
        wake_harness.send(**changed)
    assert raised.value.code == code
    assert wake_harness.call("history")["high_water"] == 0


def test_the_largest_send_fits(wake_harness: WakeHarness) -> None:
    """A body of 8,192 bytes with 4,096 bytes of metadata is accepted and fits in a response line."""
    wake_harness.file_endpoint()
    sent = wake_harness.send(body="\x01" * 8_192, metadata={"a": "x" * 4_088})
    response = protocol.response_line(
        {"op": "message"}, wake_harness.call("message", message_id=sent["message_id"])
    )
    assert len(response) < 131_072
    assert wake_harness.message(sent["message_id"])["body"] == "\x01" * 8_192


def test_several_live_endpoints_are_ambiguous(wake_harness: WakeHarness) -> None:
    """The request must name an endpoint if the repository has two live ones."""
    first = wake_harness.file_endpoint("f")
    second = wake_harness.file_endpoint("g")
    with pytest.raises(WakeError) as raised:
        wake_harness.send()
    assert raised.value.code == "ambiguous_endpoint"
    assert set(raised.value.extra["endpoints"]) == {first["endpoint_id"], second["endpoint_id"]}
    assert wake_harness.send(endpoint_id=second["endpoint_id"])["endpoint_id"] == second["endpoint_id"]


def test_history_is_paginated(wake_harness: WakeHarness) -> None:
    """Pagination works in both orders, filters apply, and large bodies shorten a page."""
    wake_harness.file_endpoint()
    wake_harness.file_endpoint("w", repos=["web"])
    ids = [
        wake_harness.send(f"k{n}", "\x02" * 8_000, correlation_id=f"t{n % 2}")["message_id"]
        for n in range(12)
    ]
    found = []
    after = 0
    while after is not None:
        page = wake_harness.call("history", after=after, limit=5, include_body=True)
        assert len(protocol.response_line({}, page)) <= 131_072
        found += [message["message_id"] for message in page["messages"]]
        after = page["next"]
    assert found == ids
    down = wake_harness.call("history", order="desc", limit=3)
    assert [message["message_id"] for message in down["messages"]] == ids[:8:-1]
    assert len(wake_harness.call("history", correlation_id="t1")["messages"]) == 6
    assert wake_harness.call("history", target_repo="web")["messages"] == []
    assert wake_harness.call("history", state=["failed"])["messages"] == []


def test_statistics(wake_harness: WakeHarness) -> None:
    """`stats` counts messages by state, attempts by outcome, failures by reason, and endpoints."""
    wake_harness.file_endpoint()
    wake_harness.failing_endpoint(repos=["web"], delivery_max_attempts=1)
    wake_harness.send()
    wake_harness.send("k2", target_repo="web")
    wake_harness.step()
    stats = wake_harness.call("stats")
    assert stats["by_state"] == {"awaiting_ack": 1, "failed": 1}
    assert stats["attempts_1h"] == {"written": 1, "staged": 1}
    assert stats["failures_by_reason"] == {"command_exit_1: ": 1}
    assert stats["endpoints"] == {"live": 2, "stale": 0}
