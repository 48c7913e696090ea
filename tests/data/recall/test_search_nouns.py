"""Full-text search over records and objects."""

from __future__ import annotations

import json
import threading
from contextlib import closing
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tessera.data.recall.models import NounScent
from tessera.data.recall.summaries import SCENT_TOKENS_MAX
from tessera.library import Tessera
from tests.data.recall.indexed_texts import ASKED, TEXTS, refs
from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import refused


def test_result_summary(harness: StoreHarness) -> None:
    """A result gives the title, size, version and matching text of a record or object."""
    record = harness.store.put_record("facts", "paris", {"title": "Paris", "is": "a town on the Seine"})
    meta = harness.store.put_object(
        "nouns", "seine.md", b"# The Seine\n\nA river.", content_type="text/markdown"
    )
    value = b'{"is":"a town on the Seine","title":"Paris"}'
    river, town = harness.store.search_nouns("seine")

    assert river == NounScent(
        "nouns/seine.md", None, "nouns", "The Seine", "A river.", 5, meta.size, meta.sha256, 1, 1.0
    )
    assert (town.ref, town.store, town.bucket, town.title) == ("facts/paris", "facts", None, "Paris")
    assert (town.summary, town.size, town.version) == ("is: a town on the Seine", len(value), record.version)
    assert 0.5 <= town.score < 1.0


@pytest.mark.parametrize(("query", "found"), ASKED)
def test_words_of_any_language(harness: StoreHarness, query: str, found: str) -> None:
    """Words are found whatever their case and accents; in scripts without spaces any run of characters is."""
    for name, text in TEXTS.items():
        harness.store.put_record("texts", name, {"body": text})
    assert refs(harness.store, query) == [f"texts/{found}"]


def test_the_latest_version_is_found(harness: StoreHarness) -> None:
    """Text that a new version removes stops matching as soon as that version commits."""
    harness.store.put_record("s", "k", {"word": "ancient"})
    harness.store.put_object("nouns", "k", b"ancient too")
    assert refs(harness.store, "ancient") == ["nouns/k", "s/k"]
    harness.store.put_record("s", "k", {"word": "modern"}, 1)
    harness.store.put_object("nouns", "k", b"modern too", 1)
    assert refs(harness.store, "ancient") == []
    assert {(result.ref, result.version) for result in harness.store.search_nouns("modern")} == {
        ("s/k", 2),
        ("nouns/k", 2),
    }


def test_batch_is_indexed_atomically(harness: StoreHarness) -> None:
    """Of several versions in one batch the last counts; a batch that is rejected leaves nothing to find."""
    harness.store.put_records(
        [
            {"store": "s", "key": "a", "value": "first"},
            {"store": "s", "key": "a", "value": "second", "expected_version": 1},
            {"store": "s", "key": "b", "value": "second"},
        ]
    )
    assert (refs(harness.store, "first"), refs(harness.store, "second")) == ([], ["s/a", "s/b"])
    refused(
        harness,
        "version_conflict",
        harness.store.put_records,
        [{"store": "s", "key": "c", "value": "third"}, {"store": "s", "key": "b", "value": "third"}],
    )
    assert refs(harness.store, "third") == []


def test_search_is_scoped_by_store_and_bucket(harness: StoreHarness) -> None:
    """A store, a bucket, both, or everywhere; a store that is not there holds nothing."""
    harness.store.put_record("s", "k", "word")
    harness.store.put_record("nouns", "k", "word")
    harness.store.put_object("nouns", "o", b"word")
    harness.store.put_object("kits", "o", b"word")
    assert refs(harness.store, "word") == ["kits/o", "nouns/k", "nouns/o", "s/k"]
    assert refs(harness.store, "word", store="nouns") == ["nouns/k"]
    assert refs(harness.store, "word", bucket="nouns") == ["nouns/o"]
    assert refs(harness.store, "word", store="s", bucket="kits") == ["kits/o", "s/k"]
    assert refs(harness.store, "word", store="absent") == []
    assert len(refs(harness.store, "word", limit=2)) == 2


def test_full_matches_rank_above_partial_and_prefix_matches(harness: StoreHarness) -> None:
    """Results with all words come first, and prefix matches come last."""
    texts = {"both": "red apple", "one": "red brick", "other": "an apple", "long": "redaction"}
    for key, value in texts.items():
        harness.store.put_record("s", key, value)
    assert refs(harness.store, "red apple", limit=1) == ["s/both"]
    found = harness.store.search_nouns("red apple")
    assert found[0].ref == "s/both"
    assert {result.ref: result.score >= 0.5 for result in found} == {
        "s/both": True,
        "s/one": False,
        "s/other": False,
    }
    assert refs(harness.store, "redact") == ["s/long"]


def test_compound_terms_rank_exact_matches_first(harness: StoreHarness) -> None:
    """A path, flag or error text ranks exact matches above matches of its individual words."""
    texts = {"whole": "see src/queue.py", "apart": "the queue in src", "one": "a queue", "none": "py"}
    for key, value in texts.items():
        harness.store.put_record("s", key, value)
    found = harness.store.search_nouns("src/queue.rs:12")
    assert [result.ref for result in found] == ["s/whole", "s/apart", "s/one"]
    assert refs(harness.store, "src/queue.py")[0] == "s/whole"
    assert refs(harness.store, 'KeyError:"queue"', limit=1) == ["s/one"]


def test_a_sentence_without_spaces(harness: StoreHarness) -> None:
    """A query in a script without spaces finds partial matches and scores them accordingly."""
    harness.store.put_record("s", "a", {"title": "数据库", "body": "数据库服务器的重新启动步骤"})
    harness.store.put_record("s", "b", {"title": "食堂", "body": "今天的菜单"})
    [found] = harness.store.search_nouns("怎样重新启动数据库")
    assert found.ref == "s/a"
    assert 0.5 <= found.score < 1


def test_title_match_ranks_above_text_match(harness: StoreHarness) -> None:
    """A match in the title ranks above a match in the text."""
    harness.store.put_record("s", "a", {"title": "Something else", "body": "about lanterns, among others"})
    harness.store.put_record("s", "b", {"title": "Lanterns", "body": "something else, among others"})
    assert refs(harness.store, "lanterns") == ["s/b", "s/a"]


def test_keys_are_searchable(harness: StoreHarness) -> None:
    """Keys are searchable, and queries have no wildcards."""
    for key in ("a_b", "axb", "A_c", "a.d", "release-notes"):
        harness.store.put_record("s", key, {})
    assert refs(harness.store, "release") == ["s/release-notes"]
    assert refs(harness.store, "a_b") == ["s/a_b"]
    for nothing in ("%", "_", "a%b", "*", "x*b", "?"):
        assert "s/axb" not in refs(harness.store, nothing)


def test_binary_files_are_found_by_key(harness: StoreHarness) -> None:
    """Binary, broken and huge files are stored and found: by their key, and by what text they begin with."""
    harness.store.put_object("nouns", "picture.png", bytes(range(256)) * 9)
    harness.store.put_object("nouns", "broken.json", b'{"word": "halfway')
    harness.store.put_object("nouns", "huge.txt", b"colossal\n" + b"filler words\n" * 200_000)
    harness.store.put_object("nouns", "empty", b"")
    harness.store.put_object("nouns", "nulls", b"\x00" * 100)
    assert refs(harness.store, "picture") == ["nouns/picture.png"]
    assert refs(harness.store, "halfway") == ["nouns/broken.json"]
    assert refs(harness.store, "colossal") == ["nouns/huge.txt"]
    assert refs(harness.store, "empty") == ["nouns/empty"]
    assert harness.store.search_nouns("nulls")[0].summary == ""


def test_deduplicated_objects_are_indexed(harness: StoreHarness) -> None:
    """An object whose bytes the store had already is found as well as one whose bytes are new."""
    harness.store.put_blob(b"shared words")
    harness.store.put_object("nouns", "a", b"shared words")
    harness.store.put_object("kits", "b", b"shared words")
    assert refs(harness.store, "shared") == ["kits/b", "nouns/a"]


def test_damage_on_disk(harness: StoreHarness) -> None:
    """Records and blobs that were damaged on disk are still found, without errors."""
    harness.store.put_record("s", "k", {"word": "sound"})
    harness.store.put_object("nouns", "o", b"sound bytes")
    harness.store.close()
    with closing(open_sqlite(harness.path)) as file:
        file.execute("update records set value = cast(x'ff00fe' as text)")
        file.execute("update chunks set bytes = x'00ff'")
    harness.reopened()
    assert refs(harness.store, "sound") == ["nouns/o", "s/k"]
    harness.store.put_object("nouns", "other", b"sound bytes")  # the blob is there, and damaged
    assert refs(harness.store, "other") == ["nouns/other"]


def test_search_needs_the_store_scope(harness: StoreHarness) -> None:
    """A key without the store scope is rejected, admin or not; one with it finds what it may read."""
    harness.store.put_record("s", "k", "word")
    for key in (harness.key(scopes=["admin"]), harness.key()):
        refused(harness, "forbidden", key.search_nouns, "word")
    assert refs(harness.key(scopes=["store"]), "word") == ["s/k"]


@pytest.mark.parametrize(
    "fields",
    [
        {"query": "w" * 4_097}, {"query": 1}, {"query": None}, {"query": "w", "limit": 0},
        {"query": "w", "limit": 101}, {"query": "w", "store": "No"}, {"query": "w", "bucket": ""},
    ],
)  # fmt: skip
def test_invalid_searches_are_rejected(harness: StoreHarness, fields: dict[str, Any]) -> None:
    """Invalid queries, names and limits are rejected, and the bucket must exist."""
    refused(harness, "invalid_request", harness.raw, "search_nouns", json.dumps(fields).encode())
    refused(harness, "invalid_request", harness.store.search_nouns, **fields)
    refused(harness, "not_found", harness.store.search_nouns, "word", bucket="absent")


SIGNS = [
    '"', "'", "*", "(", ")", "AND", "OR", "NOT", "NEAR(", "^", ":", "-", "+", "{", "}", "\\", "\x00",
    "\ufeff", "a", "東", "京都", "ก", "é", "\u0301", "\U0001f600", "title:", "%",
]  # fmt: skip


@pytest.mark.costly
@given(query=st.text(max_size=60) | st.lists(st.sampled_from(SIGNS), max_size=12).map("".join))
@settings(max_examples=150, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
def test_any_text_is_a_query(indexed_store: Tessera, query: str) -> None:
    """No query text causes an error, even search operators, and every result fits the size limit."""
    for noun in indexed_store.search_nouns(query):
        assert noun.tokens <= SCENT_TOKENS_MAX
        assert 0 < noun.score <= 1
    indexed_store.match_reflex(query)


def test_a_text_is_found_by_any_of_its_words(indexed_store: Tessera) -> None:
    """Any space-separated token of a text finds that text."""
    for name, text in TEXTS.items():
        for word in text.split():
            assert f"texts/{name}" in refs(indexed_store, word, store="texts"), word


def test_search_sees_only_whole_commits(harness: StoreHarness) -> None:
    """A search sees whole commits: of two records that change together always both or neither."""
    stop = threading.Event()
    torn = []

    def search() -> None:
        while not stop.is_set():
            versions = {noun.version for noun in harness.store.search_nouns("pair")}
            if len(versions) > 1:
                torn.append(versions)

    searcher = threading.Thread(target=search)
    searcher.start()
    try:
        for version in range(60):
            write = {"store": "s", "value": f"pair {version}", "expected_version": version or None}
            harness.store.put_records([{**write, "key": key} for key in ("a", "b")])
    finally:
        stop.set()
        searcher.join()
    assert torn == []
