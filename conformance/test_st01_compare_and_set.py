"""ST01: records change only by compare-and-set, and concurrent writes have exactly one winner."""

from __future__ import annotations

import pytest

from conformance.bench import Bench, code_of, together
from tessera.core.errors import TesseraError, VersionConflict
from tessera.models import RecordVersion


def test_concurrent_writes_have_one_winner(bench: Bench) -> None:
    """Of 12 writers that expect the same version, one succeeds and the rest get the current version."""
    store, client = bench.name("s"), bench.client
    for expected in (None, 1, 2):

        def put(n: int, expected: int | None = expected) -> RecordVersion | TesseraError:
            try:
                return client.put_record(store, "k", [expected, n], expected)
            except TesseraError as conflict:
                return conflict

        results = together(12, put)
        winners = [record for record in results if isinstance(record, RecordVersion)]
        errors = [record for record in results if isinstance(record, TesseraError)]
        version = (expected or 0) + 1
        assert [record.version for record in winners] == [version]
        assert [(record.code, record.extra["current_version"]) for record in errors] == [
            ("version_conflict", version)
        ] * 11
        assert client.get_record(store, "k") == winners[0]
    assert [record.version for record in client.record_history(store, "k").versions] == [1, 2, 3]


def test_read_modify_write_loses_no_updates(bench: Bench) -> None:
    """Concurrent increments that retry on conflict are all counted."""
    store, client = bench.name("s"), bench.client
    client.put_record(store, "sum", 0)

    def add(_: int) -> int:
        added = 0
        while added < 5:
            head = client.get_record(store, "sum")
            try:
                client.put_record(store, "sum", head.value + 1, head.version)
            except VersionConflict:
                continue
            else:
                added += 1
        return added

    assert sum(together(8, add)) == 40
    latest = client.get_record(store, "sum")
    assert (latest.value, latest.version) == (40, 41)


@pytest.mark.parametrize("expected", [1, 3, 7])
def test_version_conflict_changes_nothing(bench: Bench, expected: int) -> None:
    """A wrong or missing expected version is rejected, and the error reports the current version."""
    store, client = bench.name("s"), bench.client
    with pytest.raises(TesseraError) as caught:
        client.put_record(store, "k", "new", expected)
    assert (caught.value.code, caught.value.extra) == ("version_conflict", {"current_version": None})
    for version in (None, 1):
        client.put_record(store, "k", version, version)
    for wrong in (None, expected):
        with pytest.raises(TesseraError) as caught:
            client.put_record(store, "k", "new", wrong)
        assert (caught.value.code, caught.value.extra) == ("version_conflict", {"current_version": 2})
    assert client.get_record(store, "k").version == 2


def test_validation_and_permissions(bench: Bench) -> None:
    """Invalid input and reserved stores are rejected, and records require the `store` scope."""
    store, client = bench.name("s"), bench.client
    for bad in ("", "..", "a/b", "a\n", "é", "x" * 257):
        assert code_of(lambda bad=bad: client.put_record(store, bad, 1)) == "invalid_request"
    for version in (0, -1, True, 1.5):
        assert code_of(lambda version=version: client.put_record(store, "k", 1, version)) == "invalid_request"
    assert code_of(lambda: client.put_record("Upper", "k", 1)) == "invalid_request"
    assert code_of(lambda: client.put_record(store, "k", "x" * (1 << 20))) == "invalid_request"
    for reserved in ("negative.knowledge", "tessera.other"):
        assert code_of(lambda reserved=reserved: client.put_record(reserved, "k", 1)) == "forbidden"
    unauthorized = bench.backend.keyed(effect_classes=["read"])
    assert code_of(lambda: unauthorized.put_record(store, "k", 1)) == "forbidden"
    assert code_of(lambda: unauthorized.stores()) == "forbidden"
    assert client.put_record(store, "x" * 256, "x" * ((1 << 20) - 2)).version == 1
