"""ST03: an object is a key with a history of content-addressed versions."""

from __future__ import annotations

import pytest

from conformance.bench import Bench, code_of, together
from conformance.files import MIB, audit_files, bucket, history, random_bytes, sha256
from tessera.core.errors import TesseraError
from tessera.models import ObjectMeta

DEFAULT_BUCKETS = {"nouns", "verbs", "kits", "cases", "provisions", "traces"}


def test_default_and_custom_buckets(bench: Bench) -> None:
    """Every store has the six default buckets. Defining a bucket again updates its description."""
    name = bucket(bench)
    assert {item.name for item in bench.client.buckets()} > DEFAULT_BUCKETS
    assert bench.client.define_bucket(name, "words").description == "words"
    assert bench.client.define_bucket(name).description == "words"
    for bad in ("", "Upper", "a b", "a/b", "x" * 65):
        assert code_of(lambda bad=bad: bench.client.define_bucket(bad)) == "invalid_request"
    audit_files(bench, name)


def test_all_versions_are_kept(bench: Bench) -> None:
    """Each write adds the next version, and all versions stay readable after a restart."""
    bucket_name, bodies = bucket(bench), [random_bytes(size, bench.name()) for size in (0, 5, MIB + 3)]
    for n, body in enumerate(bodies):
        meta = bench.client.put_object(bucket_name, "k", body, n or None, content_type=f"text/x-{n}")
        assert (meta.bucket, meta.key, meta.version, meta.size) == (bucket_name, "k", n + 1, len(body))
        assert (meta.sha256, meta.content_type) == (sha256(body), f"text/x-{n}")
        assert bench.client.object_meta(bucket_name, "k") == meta
    bench.backend.restart()
    for n, body in enumerate(bodies):
        assert bench.client.get_object(bucket_name, "k", n + 1) == body
    assert bench.client.get_object(bucket_name, "k") == bodies[-1]
    assert bench.client.get_object(bucket_name, "k", start=-2) == bodies[-1][-2:]
    assert code_of(lambda: bench.client.get_object(bucket_name, "k", 4)) == "not_found"
    assert bench.client.get_blob(sha256(bodies[1])) == bodies[1]
    assert len(history(bench, bucket_name, "k")) == 3
    audit_files(bench, bucket_name)


def test_concurrent_writes_have_one_winner(bench: Bench) -> None:
    """Of 8 writers that expect the same version, one succeeds and the rest get the current version."""
    bucket_name = bucket(bench)
    for expected in (None, 1, 2):

        def put(n: int, expected: int | None = expected) -> ObjectMeta | TesseraError:
            try:
                return bench.client.put_object(
                    bucket_name, "k", random_bytes(100, f"{expected} {n}"), expected
                )
            except TesseraError as conflict:
                return conflict

        results = together(8, put)
        errors = [result for result in results if isinstance(result, TesseraError)]
        assert [(error.code, error.extra["current_version"]) for error in errors] == [
            ("version_conflict", (expected or 0) + 1)
        ] * 7
        (won,) = [result for result in results if isinstance(result, ObjectMeta)]
        assert bench.client.object_meta(bucket_name, "k") == won
    with pytest.raises(TesseraError) as caught:
        bench.client.put_object(bucket_name, "absent", b"", 1)
    assert (caught.value.code, caught.value.extra) == ("version_conflict", {"current_version": None})
    audit_files(bench, bucket_name)


def test_prefix_is_literal(bench: Bench) -> None:
    """Listing matches the prefix literally and paginates keys in byte order."""
    bucket_name, keys = bucket(bench), ["A_b", "a.b", "a:b", "a_b", "axb", "b"]
    for key in reversed(keys):
        bench.client.put_object(bucket_name, key, b"")
    for prefix, expected in (
        ("", keys),
        ("a_", ["a_b"]),
        ("A", ["A_b"]),
        ("a", keys[1:5]),
        ("%", []),
        ("_", []),
        ("c", []),
    ):
        assert [meta.key for meta in bench.client.list_objects(bucket_name, prefix).objects] == expected
    page = bench.client.list_objects(bucket_name, "a", limit=3)
    assert ([meta.key for meta in page.objects], page.next) == (keys[1:4], "a_b")
    page = bench.client.list_objects(bucket_name, "a", limit=3, after=page.next)
    assert ([meta.key for meta in page.objects], page.next) == (["axb"], None)
    audit_files(bench, bucket_name)


def test_object_validation(bench: Bench) -> None:
    """Invalid keys, versions and content types are rejected. Unknown buckets and keys are `not_found`."""
    bucket_name, client = bucket(bench), bench.client
    for key in ("", "..", "a/b", "a b", "é", "x" * 257):
        assert code_of(lambda key=key: client.put_object(bucket_name, key, b"")) == "invalid_request"
        assert code_of(lambda key=key: client.get_object(bucket_name, key)) == "invalid_request"
    for version in (0, -1):
        assert code_of(lambda v=version: client.put_object(bucket_name, "k", b"", v)) == "invalid_request"
    for kind in ("", "text", "text/a\r\nX: y"):
        assert (
            code_of(lambda kind=kind: client.put_object(bucket_name, "k", b"", content_type=kind))
            == "invalid_request"
        )
    absent = bench.name("absent")
    assert code_of(lambda: client.put_object(absent, "k", b"")) == "not_found"
    assert code_of(lambda: client.get_object(bucket_name, "k")) == "not_found"
    assert code_of(lambda: client.object_history(bucket_name, "k")) == "not_found"
    assert code_of(lambda: client.list_objects(absent)) == "not_found"
    audit_files(bench, bucket_name)


def test_objects_need_the_store_scope(bench: Bench) -> None:
    """Only a key with the store scope sees buckets and objects."""
    bucket_name, unauthorized = bucket(bench), bench.backend.keyed(scopes=["admin"])
    keyed = bench.backend.keyed(scopes=["store"])
    assert keyed.put_object(bucket_name, "k", b"x").version == 1
    assert keyed.get_object(bucket_name, "k") == b"x"
    for operation in (
        unauthorized.buckets,
        lambda: unauthorized.define_bucket(bucket_name),
        lambda: unauthorized.put_object(bucket_name, "k", b"y", 1),
        lambda: unauthorized.get_object(bucket_name, "k"),
        lambda: unauthorized.object_meta(bucket_name, "k"),
        lambda: unauthorized.list_objects(bucket_name),
        lambda: unauthorized.object_history(bucket_name, "k"),
    ):
        assert code_of(operation) == "forbidden"
    audit_files(bench, bucket_name)
