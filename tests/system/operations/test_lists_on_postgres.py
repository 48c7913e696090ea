"""Runs the SQLite tests for finding, grouping, requeueing, cancelling and listing tasks on PostgreSQL."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import tessera
from tessera.testing import World
from tests.changes import test_board as board
from tests.monitoring.triage import test_triage as triage
from tests.monitoring.triage.single_attempts import one_attempt  # noqa: F401
from tests.queue.handover import test_handover as handover
from tests.support.harness import StoreHarness

test_finds_tasks_by_each_filter = triage.test_finds_tasks_by_each_filter
test_a_list_is_sorted = triage.test_a_list_is_sorted
test_a_long_list_has_pages = triage.test_a_long_list_has_pages
test_failures_are_grouped_by_what_went_wrong = triage.test_failures_are_grouped_by_what_went_wrong
test_a_requeued_task_keeps_what_it_was_given = triage.test_a_requeued_task_keeps_what_it_was_given
test_cancels_many_and_undoes_it = triage.test_cancels_many_and_undoes_it
test_dismisses_many_and_undoes_it = triage.test_dismisses_many_and_undoes_it
test_who_works_on_what = triage.test_who_works_on_what
test_what_jobs_cost = triage.test_what_jobs_cost
test_finds_tasks_by_id_prefix = triage.test_finds_tasks_by_id_prefix
test_pages_of_notes_and_questions = handover.test_pages_and_events
test_the_short_list = handover.test_the_short_list
test_the_team_board = board.test_the_board_agrees_with_the_summary_and_keeps_teams_apart
test_blocked_tasks_ask_nothing = board.test_a_task_that_another_blocks_asks_no_question


@pytest.fixture
def harness(dsn: str) -> Iterator[StoreHarness]:
    """A new store on PostgreSQL with the queue `q`."""
    world = World()
    harness = StoreHarness(world, Path("none"), tessera.open(dsn, runtime=world.runtime()))
    harness.queue("q")
    yield harness
    assert harness.store.verify().findings == []
    harness.store.close()
