"""Helpers and invariants for tests of blobs, buckets and objects."""

from __future__ import annotations

import hashlib

from conformance.bench import Bench
from tessera.models import Event, ObjectMeta

MIB = 1 << 20
_PAGE = 1_000


def random_bytes(size: int, seed: str) -> bytes:
    """Return `size` pseudorandom bytes determined by `seed`."""
    return hashlib.shake_256(seed.encode()).digest(size)


def sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def bucket(bench: Bench) -> str:
    """Create a bucket and return its name."""
    name = bench.name("b")
    created = bench.client.define_bucket(name)
    assert (created.name, created.objects, created.bytes) == (name, 0, 0)
    return name


def find_events(bench: Bench, kind: str, **data: object) -> list[Event]:
    """Return the events of type `kind` since the test began whose data contains the given items."""
    found: list[Event] = []
    page = bench.client.events(after=bench.began_after, limit=10_000)
    while page:
        found += [event for event in page if event.type == kind and data.items() <= event.data.items()]
        page = bench.client.events(after=page[-1].seq, limit=10_000)
    return found


def history(bench: Bench, bucket_name: str, key: str) -> list[ObjectMeta]:
    """Return all versions of an object."""
    return bench.client.object_history(bucket_name, key, limit=_PAGE).versions


def audit_files(bench: Bench, *buckets: str) -> None:
    """Check the invariants of the given buckets.

    Each object's versions are numbered consecutively from 1, are readable and have one event each. Each
    bucket's totals match the latest versions.
    """
    totals = {item.name: (item.objects, item.bytes) for item in bench.client.buckets()}
    assert buckets
    for bucket_name in buckets:
        latest = bench.client.list_objects(bucket_name, limit=_PAGE).objects
        assert [meta.key for meta in latest] == sorted(meta.key for meta in latest)
        assert totals[bucket_name] == (len(latest), sum(meta.size for meta in latest))
        for head in latest:
            versions = history(bench, bucket_name, head.key)
            assert [meta.version for meta in versions] == list(range(1, len(versions) + 1))
            assert versions[-1] == head
            stored = find_events(bench, "object_stored", bucket=bucket_name, key=head.key)
            assert [(item.data["version"], item.data["sha256"]) for item in stored] == [
                (meta.version, meta.sha256) for meta in versions
            ]
            for meta in versions:
                data = bench.client.get_object(bucket_name, head.key, meta.version)
                assert (sha256(data), len(data)) == (meta.sha256, meta.size)
