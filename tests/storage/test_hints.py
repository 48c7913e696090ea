"""Tests for the locks and prefetches that features declare for remote engines."""

from __future__ import annotations

import pytest

from tessera.queue.models import Cancel
from tessera.storage import catalogue, hints


@pytest.mark.parametrize("engine", ["POSTGRES", "D1"])
def test_hints_name_only_statements_that_exist(engine: str) -> None:
    declared = hints.load(engine)
    names = {*declared.skip_locked, *declared.skip_checks, *declared.may_change, *declared.followed_by}
    names.update(*declared.followed_by.values())
    names.update(declared.operation_locks, declared.statement_locks, declared.takes_free_locks)
    names.update(declared.checked_empty, declared.assumed_empty, declared.optimistic_writes)
    assert names
    assert names <= catalogue.stores().keys()


def test_hints_of_several_features_are_merged() -> None:
    assert {predict.__module__.split(".")[-2] for predict in hints.load("D1").prefetch} == {
        "access",
        "queue",
        "files",
        "records",
        "maintenance",
    }


def test_cancel_locks_the_task_with_its_descendants() -> None:
    locks = hints.Locks()
    for add_locks in hints.load("POSTGRES").locks:
        add_locks(locks, None, "cancel", Cancel(task_id="t1", reason="obsolete"))
    assert locks == hints.Locks(tasks={"t1"}, families={"t1"})
    assert not hints.Locks().tasks
