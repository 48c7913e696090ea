"""ST03: blobs are content-addressed."""

from __future__ import annotations

import pytest

from conformance.bench import Bench, code_of, together
from conformance.files import MIB, find_events, random_bytes, sha256


@pytest.mark.parametrize("size", [0, 1, MIB - 1, MIB, MIB + 1, 16 * MIB])
def test_blobs_are_named_by_their_hash(bench: Bench, size: int) -> None:
    """A blob of up to 16 MiB is stored under its SHA-256 and read back unchanged."""
    data = random_bytes(size, bench.name())
    name = bench.client.put_blob(data)
    assert name == sha256(data)
    assert bench.client.get_blob(name) == data
    assert (bench.client.blob_meta(name).sha256, bench.client.blob_meta(name).size) == (name, size)


def test_identical_content_is_deduplicated(bench: Bench) -> None:
    """Storing the same bytes again, even concurrently, returns the same hash and logs one event."""
    data = random_bytes(MIB + 1, bench.name())
    names = together(8, lambda _: bench.client.put_blob(data))
    assert {*names, bench.client.put_blob(data)} == {sha256(data)}
    assert len(find_events(bench, "blob_stored", sha256=sha256(data))) == 1
    assert find_events(bench, "blob_stored", sha256=sha256(data))[0].data["size"] == len(data)


def test_oversized_blob_is_rejected(bench: Bench) -> None:
    """A blob larger than 16 MiB is rejected, and no part of it is stored."""
    data = random_bytes(16 * MIB + 1, bench.name())
    assert code_of(lambda: bench.client.put_blob(data)) == "invalid_request"
    assert code_of(lambda: bench.client.get_blob(sha256(data))) == "not_found"
    assert code_of(lambda: bench.client.get_blob(sha256(data[:-1]))) == "not_found"


def test_range_reads(bench: Bench) -> None:
    """A range is truncated at the end of the blob. A range that starts at or after the end is rejected."""
    data = random_bytes(2 * MIB + 5, bench.name())
    name = bench.client.put_blob(data)
    for start, stop in ((0, 1), (5, 10), (MIB - 1, MIB + 1), (MIB, None), (2 * MIB + 4, 9 * MIB), (-7, None)):
        assert bench.client.get_blob(name, start, stop) == data[start:stop]
        content = bench.client.blob_content(name, start, stop)
        assert (content.size, content.length) == (len(data), len(data[start:stop]))
        assert content.first == (start if start >= 0 else len(data) + start)
    assert bench.client.get_blob(name, -99 * MIB) == data
    for start, stop in ((len(data), None), (len(data), len(data) + 1), (99 * MIB, None)):
        assert (
            code_of(lambda part=(start, stop): bench.client.get_blob(name, *part)) == "range_not_satisfiable"
        )


def test_malformed_and_unknown_hashes(bench: Bench) -> None:
    """A malformed hash is `invalid_request`, and an unknown hash is `not_found`."""
    for name in ("0" * 63, "A" * 64, "g" * 64, "0" * 65):
        assert code_of(lambda name=name: bench.client.get_blob(name)) == "invalid_request"
    unknown = sha256(random_bytes(40, bench.name()))
    assert code_of(lambda: bench.client.get_blob(unknown)) == "not_found"
    assert code_of(lambda: bench.client.blob_meta(unknown)) == "not_found"


def test_blobs_need_the_store_scope(bench: Bench) -> None:
    """Only a key with the store scope stores and reads blobs."""
    data = random_bytes(10, bench.name())
    keyed, unauthorized = bench.backend.keyed(scopes=["store"]), bench.backend.keyed(scopes=["admin"])
    assert code_of(lambda: unauthorized.put_blob(data)) == "forbidden"
    name = keyed.put_blob(data)
    assert name == sha256(data)
    assert keyed.get_blob(name) == data
    assert code_of(lambda: unauthorized.get_blob(name)) == "forbidden"
    assert code_of(lambda: unauthorized.blob_meta(name)) == "forbidden"


def test_blobs_survive_a_restart(bench: Bench) -> None:
    """A blob is still readable after a restart."""
    data = random_bytes(MIB + 1, bench.name())
    name = bench.client.put_blob(data)
    bench.backend.restart()
    assert name == sha256(data)
    assert bench.client.get_blob(name) == data
