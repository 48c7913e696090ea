"""How every operation handles an invalid key, an invalid body and a closed store."""

from __future__ import annotations

import json
import logging
from contextlib import closing
from typing import Any

import apsw
import msgspec
import pytest

from tessera.core.errors import TesseraError
from tessera.core.limits import DAY_SECONDS
from tessera.surface import SURFACE
from tests.support.harness import StoreHarness
from tests.support.refusals import EVERY_VERB, REFUSALS, refusals_store_nothing, refused

LEASE = {"task_id": "t", "fencing_token": 1}
REQUESTS: dict[str, dict[str, Any]] = {
    "define_queue": {"name": "other"},
    "pause_queue": {"name": "q"},
    "resume_queue": {"name": "q"},
    "define_limit": {"queue": "q", "at_once": 1},
    "limits": {"queue": "q"},
    "define_shared_limit": {"resource": "r", "at_once": 1},
    "remove_shared_limit": {"resource": "r"},
    "shared_limits": {},
    "pause_starts": {"queue": "q", "seconds": 1},
    "queues": {},
    "enqueue": {"queue": "q", "kind": "k", "brief": {}},
    "enqueue_batch": {"tasks": [{"queue": "q", "kind": "k", "brief": {}}]},
    "claim": {"queue": "q", "worker": "w"},
    "claim_batch": {"queue": "q", "worker": "w", "limit": 2},
    "heartbeat": LEASE,
    "submit": {**LEASE, "output": 1, "idempotency_key": "i"},
    "submit_batch": {"submits": [{**LEASE, "output": 1, "idempotency_key": "i"}]},
    "submit_and_claim": {"submits": [{**LEASE, "idempotency_key": "i"}], "queue": "q", "worker": "w"},
    "heartbeat_batch": {"heartbeats": [LEASE]},
    "fan_out": {**LEASE, "children": [{"brief": {}}]},
    "child_results": {"task_id": "t"},
    "update_waits": LEASE,
    "group_results": {"task_id": "t", "groups": ["g"]},
    "split": {**LEASE, "children": [{"brief": {}}]},
    "park": {**LEASE, "reason": "r"},
    "release": LEASE,
    "resume": {"task_id": "t", "input": 1},
    "cancel": {"task_id": "t", "reason": "r"},
    "requeue": {"task_id": "t"},
    "define_schedule": {"name": "s", "task": {"queue": "q", "kind": "k", "brief": {}}, "every_seconds": 60},
    "schedules": {},
    "run_schedule": {"name": "s"},
    "remove_schedule": {"name": "s"},
    "find_tasks": {},
    "count_tasks": {},
    "failures": {},
    "requeue_tasks": {"task_ids": ["t"]},
    "cancel_tasks": {"task_ids": ["t"], "reason": "r"},
    "dismiss_tasks": {"task_ids": ["t"]},
    "export_entries": {},
    "import_entries": {"entries": []},
    "edit_tasks": {"task_ids": ["t"], "priority": 5},
    "change": {"change_id": "c_0063f8c1a2b3c4d0a1b2c3d"},
    "workers": {},
    "costs": {},
    "statistics": {},
    "update_statistics": {},
    "register_job": {**LEASE, "job_id": "j", "model": "m"},
    "update_job": {"job_id": "j", "status": "completed"},
    "jobs": {},
    "reap": {},
    "task": {"task_id": "t"},
    "tasks": {},
    "results": {"task_id": "t"},
    "overview": {},
    "handover": {"task_id": "t"},
    "note": {"task_id": "t", "text": "x"},
    "notes": {"task_id": "t"},
    "append_transcript": {**LEASE, "first_number": 1, "entries": [{"kind": "message", "text": "Done."}]},
    "transcript": {"task_id": "t"},
    "record_steps": {**LEASE, "steps": [{"key": "a", "name": "a"}]},
    "steps": {"task_id": "t"},
    "put_step_blob": LEASE,
    "step_blob": {"task_id": "t", "sha256": "0" * 64},
    "ask": {**LEASE, "question": "?"},
    "answer": {"question_id": "q_1", "answer": 1},
    "question": {"question_id": "q_1"},
    "questions": {},
    "set_instructions": {"queue": "q", "text": "x"},
    "instructions": {"queue": "q"},
    "counts": {},
    "backlog": {"name": "q"},
    "read_lease": {"task_id": "t", "fencing_token": 1, "part": "brief"},
    "health": {},
    "events": {},
    "alerts": {},
    "dismiss_alert": {"alert_id": "al_1"},
    "set_retention": {"what": "tasks", "name": "q", "days": 30},
    "retention": {},
    "expired": {"what": "tasks", "name": "q", "days": 30},
    "remove_expired": {},
    "removed_task": {"task_id": "t"},
    "put_record": {"store": "s", "key": "k", "value": 1},
    "put_records": {"writes": [{"store": "s", "key": "k", "value": 1}]},
    "get_record": {"store": "s", "key": "k"},
    "record_history": {"store": "s", "key": "k"},
    "stores": {},
    "list_records": {"store": "s"},
    "feeds": {},
    "publish_feed": {"feed": "f", "payload": 1},
    "poll_feed": {"feed": "f"},
    "put_blob": {},
    "get_blob": {"sha256": "0" * 64},
    "blob_meta": {"sha256": "0" * 64},
    "define_bucket": {"name": "b"},
    "buckets": {},
    "put_object": {"bucket": "nouns", "key": "k"},
    "get_object": {"bucket": "nouns", "key": "k"},
    "object_meta": {"bucket": "nouns", "key": "k"},
    "list_objects": {"bucket": "nouns"},
    "object_history": {"bucket": "nouns", "key": "k"},
    "search_nouns": {"query": "w"},
    "noun": {"place": "nouns", "key": "k"},
    "read_noun": {"place": "nouns", "key": "k"},
    "match_reflex": {"query": "w"},
    "issue_key": {},
    "keys": {},
    "revoke_key": {"key_id": "k_1"},
    "issue_approval": {},
    "define_workspace": {"workspace_id": "ws_a", "name": "A"},
    "define_role": {"workspace_id": "ws_a", "role_id": "role_r", "name": "R"},
    "assign_queue": {"workspace_id": "ws_a", "queue_id": "q"},
    "define_agent": {"workspace_id": "ws_a", "agent_id": "agt_a"},
    "define_lite_task": {
        "workspace_id": "ws_a",
        "queue_id": "q",
        "title": "T",
        "brief": "B",
        "required_role_id": "role_r",
    },
    "workspaces": {},
    "workspace": {"workspace_id": "ws_a"},
    "claims": {},
    "claim_next": {"queue_id": "q", "agent_id": "agt_a", "idempotency_key": "i"},
    "claim_task": {"task_id": "t", "agent_id": "agt_a", "idempotency_key": "i"},
    "recover_claims": {},
    "topic_messages": {"role_id": "role_r"},
    "workspace_secret": {"workspace_id": "ws_a"},
}
VERBS = sorted(SURFACE)
MALFORMED_BODIES = [
    b"", b" ", b"null", b"[]", b"1", b'"x"', b"{", b"{}{}", b"{} x", b"\xef\xbb\xbf{}", b"{'a':1}",
    b'{"\xff":1}', "{}".encode("utf-16"), b"[" * 100_000, b'{"unknown":' + b"[" * 100_000,
    b'{"a":"\\ud800"}', b"{}\x00",
]  # fmt: skip
JSON_VALUES: list[Any] = [
    None, True, False, 0, 1, -1, 1.5, 2**53, "", "x", "x\n", "*", [], [None], [""], {}, {"a": 1},
]  # fmt: skip


@pytest.fixture
def populated(harness: StoreHarness) -> StoreHarness:
    """A harness with a task `t`, leased with fencing token 1, and its model job `j`."""
    harness.leased(task_id="t")
    harness.store.register_job("t", 1, "j", "m")
    return harness


def body(operation: str, **changes: Any) -> bytes:
    """Return an operation's sample request as JSON, with `changes` applied."""
    return json.dumps({**REQUESTS[operation], **changes}).encode()


@pytest.mark.parametrize("operation", VERBS)
def test_the_sample_requests_are_well_formed(populated: StoreHarness, operation: str) -> None:
    """Each sample request is valid, so the tests below fail only because of what they change."""
    try:
        populated.raw(operation, body(operation))
    except TesseraError as error:
        assert error.code in {"not_found", "invalid_state"}  # noqa: PT017 - most samples succeed


@pytest.mark.parametrize("operation", VERBS)
def test_invalid_keys_are_rejected(populated: StoreHarness, operation: str) -> None:
    """Unknown, revoked and expired keys are rejected, whatever the request contains."""
    everything = {"scopes": ["admin"], "effect_classes": ["read", "write-repo"]}
    revoked, expired = populated.key(**everything), populated.key(**everything, days=1)
    populated.store.revoke_key(populated.store.keys()[0].key_id)
    populated.world.pass_seconds(DAY_SECONDS)
    for key in (populated.store.as_key("nobody's"), revoked, expired):
        for request in (body(operation), b"no request at all"):
            refused(populated, "unauthorized", key._transport.call, operation, request)


def test_arbitrary_strings_are_unauthorized(harness: StoreHarness) -> None:
    """Any string that is not a key gives `unauthorized`, rather than an error in the key lookup."""
    for secret in ("", "tessera_", "é", "\ud800", "x" * 100_000):
        refused(harness, "unauthorized", harness.store.as_key(secret).queues)


@pytest.mark.parametrize("grant", [{}, {"days": 1}])
def test_a_key_is_valid_until_its_last_microsecond(harness: StoreHarness, grant: dict[str, int]) -> None:
    """A key expires exactly at the end of its lifetime, which is 14 days by default."""
    key = harness.key(**grant)
    harness.world.pass_seconds(grant.get("days", 14) * DAY_SECONDS - 0.000001)
    assert [queue.name for queue in key.queues()] == ["q"]
    harness.world.pass_seconds(0.000001)
    refused(harness, "unauthorized", key.queues)


@pytest.mark.parametrize("operation", VERBS)
def test_malformed_bodies_are_rejected(populated: StoreHarness, operation: str) -> None:
    """Every operation rejects a body that is not a UTF-8 JSON object, however long or nested it is."""
    for raw in MALFORMED_BODIES:
        refused(populated, "invalid_request", populated.raw, operation, raw)


@pytest.mark.parametrize("operation", VERBS)
def test_unknown_and_missing_fields_are_rejected(populated: StoreHarness, operation: str) -> None:
    """An unknown field is rejected, and so is a missing required field."""
    error = refused(populated, "invalid_request", populated.raw, operation, body(operation, spare=None))
    assert "'spare'" in error.detail
    for field in msgspec.structs.fields(SURFACE[operation].ask):
        if field.required:
            request = {name: value for name, value in REQUESTS[operation].items() if name != field.name}
            error = refused(
                populated, "invalid_request", populated.raw, operation, json.dumps(request).encode()
            )
            assert f"'{field.name}'" in error.detail


@pytest.mark.parametrize("operation", VERBS)
def test_fields_of_any_type(populated: StoreHarness, operation: str) -> None:
    """Any JSON value in any field gives a result or one of the operation's listed error codes."""
    for field in SURFACE[operation].ask.__struct_fields__:
        for value in JSON_VALUES:
            try:
                with refusals_store_nothing(populated.path):
                    result = populated.raw(operation, body(operation, **{field: value}))
            except TesseraError as error:
                assert error.code in REFUSALS[operation]  # noqa: PT017 - some values are accepted
            else:
                assert isinstance(result, msgspec.Struct)


def test_a_closed_store_is_unavailable(harness: StoreHarness) -> None:
    """Every operation on a closed store fails with `unavailable`."""
    harness.store.close()
    for operation in VERBS:
        refused(harness, "unavailable", harness.raw, operation, body(operation))
    harness.reopened()


@pytest.mark.parametrize("operation", ["enqueue", "heartbeat", "submit", "cancel", "issue_key"])
def test_an_unexpected_error_is_internal(
    populated: StoreHarness, caplog: pytest.LogCaptureFixture, operation: str
) -> None:
    """An operation on a store with a missing table fails with `internal`, reveals no cause and stores
    nothing.
    """
    with caplog.at_level(logging.CRITICAL, "tessera"), closing(apsw.Connection(str(populated.path))) as file:
        file.execute("alter table events rename to lost")
        error = refused(populated, "internal", populated.raw, operation, body(operation))
        file.execute("alter table lost rename to events")
    assert error.detail == "An unexpected error occurred."


def test_every_operation_has_a_sample_and_error_codes() -> None:
    """The sample requests and `REFUSALS` cover exactly the operations in `SURFACE`."""
    assert REQUESTS.keys() == REFUSALS.keys() == SURFACE.keys()
    assert not EVERY_VERB & set().union(*REFUSALS.values())
