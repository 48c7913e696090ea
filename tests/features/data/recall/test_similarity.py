"""Tokenizing queries, summarizing results and scoring similarity."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tessera.features.data.recall import index_words, similarity, summaries
from tessera.features.data.recall.index_words import WORDS_PER_QUERY_MAX, folded
from tessera.features.data.recall.plain_text import TITLE_BYTES_MAX, cut
from tessera.features.data.recall.similarity import SIMILARITY_MIN, best_score
from tessera.features.data.recall.summaries import SCENT_TOKENS_MAX


def query_terms(query: str) -> list[str]:
    """Return the terms that are looked up in the index."""
    return [f"{phrase.term}{'*' if phrase.is_prefix else ''}" for phrase in index_words.phrases(query)]


@pytest.mark.parametrize(
    ("query", "phrases"),
    [
        ("rotate the  Keys", ["rotate", "the", "keys"]),
        ("東京都", ["東京 京都"]),
        ("東京のserver", ["東京 京の", "server"]),
        ("都", ["都*"]),
        ("ภาษาไทย", ["ภา าษ ษา าไ ไท ทย"]),
        ("\uff46\uff55\uff4c\uff4c ｶﾀｶﾅ", ["full", "カタ タカ カナ"]),
        ("a-b_c/d", ["a-b_c/d"]),
        ("same Same SAME", ["same"]),
        ('" * ( ) + - ^ : {} %_', []),
        ("NEAR(a b) OR c*", ["near(a", "b)", "or", "c*"]),
        ("nul\x00byte", ["nul", "byte"]),
        ("", []),
    ],
)
def test_query_is_split_into_terms(query: str, phrases: list[str]) -> None:
    """Text is split into words, or into bigrams for scripts without spaces. Nothing is an operator."""
    assert query_terms(query) == phrases


def test_loosening_adds_partial_terms() -> None:
    """Loosening splits a run into bigrams and adds a compound's words, except single letters."""
    loose = index_words.loosened(index_words.phrases("red 東京都 都"))
    assert [(phrase.term, phrase.is_prefix) for phrase in loose] == [
        ("red", False),
        ("東京", False),
        ("京都", False),
        ("都", True),
    ]
    loose = index_words.loosened(index_words.phrases("src/queue.py:12 (keys a-b title:keys"))
    assert [phrase.term for phrase in loose] == [
        "src/queue.py:12",
        "src",
        "queue",
        "py",
        "12",
        "(keys",
        "a-b",
        "title:keys",
        "title",
        "keys",
    ]
    assert len(index_words.loosened(index_words.phrases("東京都庁" * 1_000))) <= 48


def test_long_queries_are_truncated() -> None:
    """The number of terms in a query is limited."""
    assert len(query_terms(" ".join(f"w{n}" for n in range(1_000)))) == WORDS_PER_QUERY_MAX


def test_unspaced_scripts_are_indexed_as_bigrams() -> None:
    """Scripts without spaces are indexed as bigrams, plus the last character on its own."""
    assert index_words.indexable("plain text") == "plain text"
    assert index_words.indexable("Café 東京都, x").split() == ["cafe", "東京", "京都", "都", ",", "x"]


def test_folding() -> None:
    """Case, accents, width and spaces do not count."""
    assert (
        folded("  ÉCOLE\n Straße \uff57\uff49\uff44\uff45 ")
        == folded("ecole strasse wide")
        == "ecole strasse wide"
    )


def test_trigrams_are_taken_within_words() -> None:
    """Trigrams are taken within each word and are unique."""
    assert index_words.parts(["deploy", "ploy", "ab"]) == ["dep", "epl", "plo", "loy"]


TEXT = "\n".join(f"line {n} of many that say little" for n in range(100)) + "\nhere is the needle\nthe end"


def test_summary_has_the_opening_lines_and_the_match() -> None:
    """A later matching passage follows the opening lines, unless they already include it."""
    deep = summaries.scent("Title", "k", TEXT, index_words.phrases("needle"))
    assert deep.summary.startswith("line 0 of many")
    assert deep.summary.endswith("\n… here is the needle")
    shown = summaries.scent("Title", "k", TEXT, index_words.phrases("line 2"))
    assert "…" not in shown.summary
    assert summaries.scent("Needle", "k", "", index_words.phrases("needle")) == summaries.Scent("", 2, 1.0)


def test_long_line_is_cut_around_the_match() -> None:
    """Of a line that is a page long the part with the word is shown."""
    line = "word " * 2_000 + "the needle is here " + "word " * 2_000
    found = summaries.scent("T", "k", f"lead\n{line}", index_words.phrases("needle"))
    assert "the needle is here" in found.summary
    assert found.tokens <= SCENT_TOKENS_MAX


def test_term_coverage_counts_title_key_and_text() -> None:
    """Words in title, key and text count together, whatever punctuation joins them."""
    wanted = index_words.phrases("needle title payments-service absent")
    assert summaries.scent("Title", "k", f"payments service\n{TEXT}", wanted).share == 0.75


@given(st.text(max_size=150), st.text(max_size=3_000), st.text(max_size=60))
@settings(max_examples=60, deadline=None)
def test_every_summary_fits_the_size_limit(title: str, text: str, query: str) -> None:
    """At most 150 tokens of four bytes, and a share from 0 to 1, of any texts and any query."""
    title = cut(title, TITLE_BYTES_MAX)
    wanted = index_words.phrases(query)
    scent = summaries.scent(title, "k", text, wanted)
    assert scent.tokens == -(-len((title + scent.summary).encode()) // 4) <= SCENT_TOKENS_MAX
    assert 0 <= scent.share <= 1
    assert (scent.share > 0) is bool(wanted)


def test_scores() -> None:
    """The best-ranked result scores its share of terms, and a worse rank at most halves that."""
    assert summaries.score(1, 8.0, 8.0) == 1.0
    assert summaries.score(0.5, 8.0, 8.0) == 0.5
    assert summaries.score(1, 2.0, 8.0) == 0.625
    assert summaries.score(1, 0.0, 0.0) == 1.0


@pytest.mark.parametrize(
    ("query", "text", "least", "most"),
    [
        ("rotate the keys", "rotate the keys", 1.0, 1.0),
        ("keys rotate the", "rotate the keys", 0.99, 0.99),
        ("rotat the kays", "rotate the keys", 0.85, 0.98),
        ("keys", "rotate the keys", 0.5, 0.9),
        ("bake a cake", "rotate the keys", 0.0, 0.45),
        ("out of memory", "compile\nlinker ran out of memory\n", 0.75, 0.98),
        ("x", "", 0.0, 0.0),
    ],
)
def test_similarity_score(query: str, text: str, least: float, most: float) -> None:
    """Only identical texts score 1. Order and spelling matter little, and missing words matter a lot."""
    assert least <= best_score(query, text) <= most
    assert (best_score(query, text) >= SIMILARITY_MIN) is (least >= 0.5)


@pytest.mark.parametrize(
    ("value", "trigger"),
    [
        ({"trigger": " Rotate  KEYS", "step": None}, "rotate keys"),
        ({"trigger": "x"}, None), ({"step": 1}, None), ({"trigger": 1, "step": 1}, None),
        ({"trigger": " ", "step": 1}, None), ([], None), (None, None), ("trigger step", None),
    ],
)  # fmt: skip
def test_reflex_needs_a_trigger_and_a_step(value: Any, trigger: str | None) -> None:
    """A reflex is a record with a string trigger and a step of any type."""
    assert similarity.trigger_of(value) == trigger


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ({"kind": "Build", "last_error": "No  space"}, "build\nno space\nthe brief"),
        ({"kind": "build", "last_error": None}, "build\n\nthe brief"),
        ({"kind": 1}, None),
        ("x", None),
        (None, None),
    ],
)
def test_tombstone_text_has_kind_error_and_brief(value: Any, text: str | None) -> None:
    """A dead task is matched by its kind, error and brief, one per line."""
    assert similarity.dead_end_of(value, "The BRIEF") == text
