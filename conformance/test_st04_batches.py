"""ST04: a batch of writes is atomic."""

from __future__ import annotations

from typing import Any

import pytest

from conformance.bench import Bench, code_of, together
from tessera.core.errors import TesseraError, VersionConflict


def write(store: str, key: str, value: Any, expected_version: int | None = None) -> dict[str, Any]:
    """Build one write for a batch."""
    return dict(store=store, key=key, value=value, expected_version=expected_version)


def test_batch_spans_stores(bench: Bench) -> None:
    """Up to 100 writes to several stores commit together. Writes to the same key apply in order."""
    stores, client = [bench.name("s") for _ in range(2)], bench.client
    written = client.put_records(
        [write(stores[n % 2], f"k{n}", n) for n in range(98)]
        + [write(stores[0], "k0", "next", 1), write(stores[0], "k0", "last", 2)]
    )
    assert [record.version for record in written] == [1] * 98 + [2, 3]
    assert [client.get_record(record.store, record.key, record.version) for record in written] == written
    events = [event for event in client.events(bench.began_after, 10_000) if event.type == "records_written"]
    assert [len(event.data["records"]) for event in events] == [100]


@pytest.mark.parametrize("position", [0, 5, 9])
def test_one_conflict_writes_nothing(bench: Bench, position: int) -> None:
    """One version conflict rejects the whole batch, and the error reports the current version."""
    store, client = bench.name("s"), bench.client
    client.put_record(store, "taken", 0)
    writes = [write(store, f"k{n}", n) for n in range(10)]
    writes[position] = write(store, "taken", 1)
    with pytest.raises(TesseraError) as caught:
        client.put_records(writes)
    assert (caught.value.code, caught.value.extra["current_version"]) == ("version_conflict", 1)
    assert [(record.key, record.value) for record in client.list_records(store).records] == [("taken", 0)]
    assert len(client.record_history(store, "taken").versions) == 1


def test_invalid_batches_are_rejected(bench: Bench) -> None:
    """A batch is rejected if it is empty, has more than 100 writes or contains an invalid write."""
    store, client = bench.name("s"), bench.client
    good = write(store, "k", 1)
    for writes in ([], [write(store, f"k{n}", n) for n in range(101)], [good, {"store": store}]):
        assert code_of(lambda writes=writes: client.put_records(writes)) == "invalid_request"
    assert code_of(lambda: client.put_records([good, write("negative.knowledge", "k", 1)])) == "forbidden"
    assert client.list_records(store).records == []
    assert len(client.put_records([good])) == 1


def test_concurrent_batches_do_not_interleave(bench: Bench) -> None:
    """Batches that write the same keys in opposite order neither interleave nor deadlock."""
    store, client = bench.name("s"), bench.client
    keys = [f"k{n}" for n in range(10)]

    def race(number: int) -> list[int]:
        won = []
        for version in range(5):
            order = keys if number % 2 else keys[::-1]
            try:
                client.put_records([write(store, key, [number, version], version or None) for key in order])
            except VersionConflict:
                continue
            else:
                won.append(version + 1)
        return won

    won = sorted(version for wins in together(4, race) for version in wins)
    assert won
    assert won == list(range(1, len(won) + 1))
    for version in won:
        values = [client.get_record(store, key, version).value for key in keys]
        assert values == [values[0]] * len(keys)
