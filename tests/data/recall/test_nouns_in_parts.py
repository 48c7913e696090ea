"""Reading the metadata and text slices of records and objects."""

from __future__ import annotations

import hashlib
from typing import Any

import pytest

from tessera.data.recall.models import NounText, NounVersion
from tests.support.harness import StoreHarness
from tests.support.refusals import refused

TEXT = "Zeile für Zeile: 東京都 und 🦊.\n" * 40


def test_object_metadata(harness: StoreHarness) -> None:
    """Hash, size, type, title and the last versions, newest first."""
    harness.store.put_object("nouns", "k.md", b"# One")
    harness.world.pass_seconds(5)
    meta = harness.store.put_object("nouns", "k.md", b"# Two\n\ntext", 1, content_type="text/markdown")
    noun = harness.store.noun("nouns/k.md")
    assert (noun.ref, noun.store, noun.bucket, noun.title) == ("nouns/k.md", None, "nouns", "Two")
    assert (noun.version, noun.size, noun.sha256) == (2, meta.size, meta.sha256)
    assert (noun.content_type, noun.created_at) == ("text/markdown", meta.created_at)
    assert noun.versions == [NounVersion(2, 11, meta.created_at), NounVersion(1, 5, harness.after(-5))]


def test_record_metadata(harness: StoreHarness) -> None:
    """A record has the same metadata, and its hash is that of its canonical JSON."""
    for version in range(25):
        harness.store.put_record("s", "k", {"name": f"v{version}"}, version or None)
    noun = harness.store.noun("s/k")
    value = b'{"name":"v24"}'
    assert (noun.store, noun.bucket, noun.title) == ("s", None, "v24")
    assert (noun.size, noun.sha256) == (len(value), hashlib.sha256(value).hexdigest())
    assert [version.version for version in noun.versions] == list(range(25, 5, -1))


@pytest.mark.parametrize("length", [1, 7, 100, 65_536])
def test_read_in_parts(harness: StoreHarness, length: int) -> None:
    """Parts follow each other by `next` and make the whole, never splitting a character."""
    harness.store.put_object("nouns", "k", TEXT.encode())
    harness.store.put_record("s", "k", TEXT)
    for ref in ("nouns/k", "s/k"):
        text = ""
        first = 0
        while True:
            part = harness.store.read_noun(ref, first, length)
            assert part.length == len(part.text.encode()) <= max(length, 4)
            text += part.text
            if part.next is None:
                break
            assert part.next == first + part.length > first
            first = part.next
        assert len(text.encode()) == part.size
        assert TEXT.strip().replace("\n", "") in text.replace("\n", "").replace("\\n", "")


def test_an_earlier_version(harness: StoreHarness) -> None:
    """Any version can be read; one that never was is not found."""
    harness.store.put_record("s", "k", "one")
    harness.store.put_record("s", "k", "two", 1)
    harness.store.put_object("nouns", "k", b"one")
    assert harness.store.read_noun("s/k", version=1) == NounText("s/k", 1, 5, 0, 5, '"one"', None)
    assert harness.store.read_noun("s/k").text == '"two"'
    refused(harness, "not_found", harness.store.read_noun, "s/k", version=3)
    refused(harness, "not_found", harness.store.read_noun, "nouns/k", version=2)


def test_bucket_takes_precedence_over_a_store(harness: StoreHarness) -> None:
    """If a bucket and a record store share a name, the bucket is used unless `home` says otherwise."""
    harness.store.put_record("nouns", "k", "record")
    assert harness.store.read_noun("nouns/k").text == '"record"'
    harness.store.put_object("nouns", "k", b"object")
    assert harness.store.read_noun("nouns/k").text == "object"
    assert harness.store.read_noun("nouns/k", home="store").text == '"record"'
    assert harness.store.noun("nouns/k", home="bucket").bucket == "nouns"
    refused(harness, "not_found", harness.store.noun, "kits/k")
    refused(harness, "not_found", harness.store.noun, "nouns/other", home="store")


def test_non_utf8_reads_are_rejected(harness: StoreHarness) -> None:
    """Bytes that are not UTF-8, and an offset inside a character, are rejected."""
    harness.store.put_object("nouns", "bytes", b"\xff\xfe" * 10)
    harness.store.put_object("nouns", "fox", "🦊".encode())
    error = refused(harness, "invalid_request", harness.store.read_noun, "nouns/bytes")
    assert "not UTF-8 text" in error.detail
    assert "get_object" in error.detail
    error = refused(harness, "invalid_request", harness.store.read_noun, "nouns/fox", 1)
    assert "middle of a UTF-8 character" in error.detail
    assert harness.store.read_noun("nouns/fox", 4) == NounText("nouns/fox", 1, 4, 4, 0, "", None)
    assert harness.store.read_noun("nouns/fox", 99).text == ""


@pytest.mark.parametrize("ref", ["", "k", "s/", "/k", "S/k", "s/k/v", "s/%", "../k", 7])
def test_invalid_refs_are_rejected(harness: StoreHarness, ref: Any) -> None:
    """A ref must be a valid name, a slash and a valid key."""
    refused(harness, "invalid_request", harness.store.noun, ref)


def test_reading_needs_the_store_scope(harness: StoreHarness) -> None:
    """Both need the store scope."""
    harness.store.put_record("s", "k", 1)
    for key in (harness.key(scopes=["admin"]), harness.key()):
        refused(harness, "forbidden", key.noun, "s/k")
        refused(harness, "forbidden", key.read_noun, "s/k")
    assert harness.key(scopes=["store"]).read_noun("s/k").text == "1"
