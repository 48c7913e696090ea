"""The search tests, run against PostgreSQL's full-text search."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import tessera
from tessera.testing import World
from tests.data.recall import test_match_reflex as reflexes
from tests.data.recall import test_search_nouns as nouns
from tests.data.recall.indexed_texts import ASKED, TEXTS, refs
from tests.support.harness import StoreHarness

test_result_summary = nouns.test_result_summary
test_the_latest_version_is_found = nouns.test_the_latest_version_is_found
test_search_is_scoped_by_store_and_bucket = nouns.test_search_is_scoped_by_store_and_bucket
test_full_matches_rank_above_partial_and_prefix_matches = (
    nouns.test_full_matches_rank_above_partial_and_prefix_matches
)
test_title_match_ranks_above_text_match = nouns.test_title_match_ranks_above_text_match
test_keys_are_searchable = nouns.test_keys_are_searchable
test_binary_files_are_found_by_key = nouns.test_binary_files_are_found_by_key
test_any_text_is_a_query = nouns.test_any_text_is_a_query
test_a_text_is_found_by_any_of_its_words = nouns.test_a_text_is_found_by_any_of_its_words

test_an_exact_match = reflexes.test_an_exact_match
test_a_fuzzy_match = reflexes.test_a_fuzzy_match
test_punctuation_and_order_barely_affect_the_score = (
    reflexes.test_punctuation_and_order_barely_affect_the_score
)
test_exact_match_ranks_first = reflexes.test_exact_match_ranks_first
test_the_latest_reflex_counts = reflexes.test_only_the_latest_version_matches
test_non_reflex_records_never_match = reflexes.test_non_reflex_records_never_match
test_scripts_without_spaces = reflexes.test_scripts_without_spaces
test_similar_dead_tasks_match = reflexes.test_similar_dead_tasks_match
test_dead_task_stops_matching_once_it_succeeds = reflexes.test_dead_task_stops_matching_once_it_succeeds
test_dead_task_without_an_error_matches_by_kind = reflexes.test_dead_task_without_an_error_matches_by_kind


@pytest.fixture
def harness(dsn: str) -> Iterator[StoreHarness]:
    """A new PostgreSQL store with the queue `q`. Its index is checked against its rows afterwards."""
    world = World()
    harness = StoreHarness(world, Path("none"), tessera.open(dsn, runtime=world.runtime()))
    harness.queue("q")
    yield harness
    assert harness.store.verify().findings == []
    harness.store.close()


def test_words_of_any_language(harness: StoreHarness) -> None:
    """A query in one language finds only the text in that language."""
    for name, text in TEXTS.items():
        harness.store.put_record("texts", name, {"body": text})
    for query, found in ASKED:
        assert refs(harness.store, query) == [f"texts/{found}"], query
