"""How every operation handles an invalid key, an invalid body and a closed store."""

from __future__ import annotations

import json
import logging
from contextlib import closing
from itertools import product
from typing import Any

import msgspec
import pytest

from tessera.api.operations import OPERATIONS
from tessera.core.errors import TesseraError
from tessera.core.limits import DAY_SECONDS
from tessera.storage.sqlite import purge
from tests.support.harness import StoreHarness
from tests.support.operation_records import RECORDS
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import EVERY_VERB, all_refused, refusals_store_nothing, refused

VERBS = sorted(OPERATIONS)
MALFORMED_BODIES = [
    b"", b" ", b"null", b"[]", b"1", b'"x"', b"{", b"{}{}", b"{} x", b"\xef\xbb\xbf{}", b"{'a':1}",
    b'{"\xff":1}', "{}".encode("utf-16"), b"[" * 100_000, b'{"unknown":' + b"[" * 100_000,
    b'{"a":"\\ud800"}', b"{}\x00",
]  # fmt: skip
JSON_VALUES: list[Any] = [
    None, True, False, 0, 1, -1, 1.5, 2**53, "", "x", "x\n", "*", [], [None], [""], {}, {"a": 1},
]  # fmt: skip


@pytest.fixture(autouse=True)
def impatient_purge(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep erasures from waiting for the snapshot that `refusals_store_nothing` holds during each call."""
    monkeypatch.setattr(purge, "TRUNCATE_ATTEMPTS", 1)
    monkeypatch.setattr(purge, "_READER_WAIT_MS", 0)


@pytest.fixture
def populated(harness: StoreHarness) -> StoreHarness:
    """A harness with a task `t`, leased with fencing token 1, and its model job `j`."""
    harness.leased(task_id="t")
    harness.store.register_job("t", 1, "j", "m")
    return harness


def body(operation: str, **changes: Any) -> bytes:
    """Return an operation's sample request as JSON, with `changes` applied."""
    return json.dumps({**RECORDS[operation].example, **changes}).encode()


@pytest.mark.costly
@pytest.mark.parametrize("operation", VERBS)
def test_the_sample_requests_are_well_formed(populated: StoreHarness, operation: str) -> None:
    """Each sample request is valid, so the tests below fail only because of what they change."""
    try:
        populated.raw(operation, body(operation))
    except TesseraError as error:
        assert error.code in {"not_found", "invalid_state"}  # noqa: PT017 - most samples succeed


def test_invalid_keys_are_rejected(populated: StoreHarness) -> None:
    """Unknown, revoked and expired keys are rejected, whatever the request contains."""
    everything = {"scopes": ["admin"], "effect_classes": ["read", "write-repo"]}
    revoked = populated.key(**everything)
    expired = populated.key(**everything, days=1)
    populated.store.revoke_key(populated.store.keys()[0].key_id)
    populated.world.pass_seconds(DAY_SECONDS)
    for key in (populated.store.as_key("nobody's"), revoked, expired):
        requests = [(name, raw) for name in VERBS for raw in (body(name), b"no request at all")]
        all_refused(populated, "unauthorized", key._transport.call, requests)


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


@pytest.mark.costly
def test_malformed_bodies_are_rejected(populated: StoreHarness) -> None:
    """Every operation rejects a body that is not a UTF-8 JSON object, however long or nested it is."""
    all_refused(populated, "invalid_request", populated.raw, product(VERBS, MALFORMED_BODIES))


@pytest.mark.costly
@pytest.mark.parametrize("operation", VERBS)
def test_unknown_and_missing_fields_are_rejected(populated: StoreHarness, operation: str) -> None:
    """An unknown field is rejected, and so is a missing required field."""
    error = refused(populated, "invalid_request", populated.raw, operation, body(operation, spare=None))
    assert "'spare'" in error.detail
    for field in msgspec.structs.fields(OPERATIONS[operation].request):
        if field.required:
            request = {
                name: value for name, value in RECORDS[operation].example.items() if name != field.name
            }
            error = refused(
                populated, "invalid_request", populated.raw, operation, json.dumps(request).encode()
            )
            assert f"'{field.name}'" in error.detail


@pytest.mark.costly
@pytest.mark.parametrize("operation", VERBS)
def test_fields_of_any_type(populated: StoreHarness, operation: str) -> None:
    """Any JSON value in any field gives a result or one of the operation's listed error codes."""
    for field in OPERATIONS[operation].request.__struct_fields__:
        for value in JSON_VALUES:
            try:
                with refusals_store_nothing(populated.path):
                    result = populated.raw(operation, body(operation, **{field: value}))
            except TesseraError as error:
                assert error.code in RECORDS[operation].refusals  # noqa: PT017 - some values are accepted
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
    with caplog.at_level(logging.CRITICAL, "tessera"), closing(open_sqlite(populated.path)) as file:
        file.execute("alter table events rename to lost")
        error = refused(populated, "internal", populated.raw, operation, body(operation))
        file.execute("alter table lost rename to events")
    assert error.detail == "An unexpected error occurred."


def test_every_operation_has_a_sample_and_error_codes() -> None:
    """The records cover exactly the operations in `OPERATIONS`."""
    assert RECORDS.keys() == OPERATIONS.keys(), "update tests/support/operation_records.py"
    assert not EVERY_VERB & set().union(*(record.refusals for record in RECORDS.values()))
