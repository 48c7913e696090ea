"""Undoing an edit keeps a delay that the task got after it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import tessera
from tessera.testing import World


@pytest.fixture(params=["sqlite", "postgres"])
def target(request: pytest.FixtureRequest, world: World, tmp_path: Path) -> Iterator[tessera.Tessera]:
    url = request.getfixturevalue("dsn") if request.param == "postgres" else str(tmp_path / "store.db")
    with tessera.open(url, runtime=world.runtime()) as store:
        yield store


def test_undo_keeps_the_delay_of_a_later_release(target: tessera.Tessera) -> None:
    target.define_queue("q")
    target.enqueue(queue="q", kind="k", brief={}, task_id="a")
    changes = [target.edit_tasks(["a"], priority=priority).change_id for priority in (1, 2)]
    target.claim("q", "w")
    delayed_until = target.release("a", 1, 300).not_before

    assert [target.undo_change(change_id).restored for change_id in reversed(changes)] == [["a"], ["a"]]
    assert (target.task("a").priority, target.task("a").not_before) == (0, delayed_until)
    assert target.claim("q", "w") is None


def test_undo_after_an_import_keeps_the_delay_of_a_later_release(
    store: tessera.Tessera, target: tessera.Tessera
) -> None:
    store.define_queue("q")
    store.enqueue(queue="q", kind="k", brief={}, task_id="a")
    change_id = store.edit_tasks(["a"], priority=1).change_id
    store.claim("q", "w")
    store.release("a", 1, 300)
    target.import_lines(store.export())

    assert target.edit_tasks(["a"], undo=change_id).edited == ["a"]
    assert target.claim("q", "w") is None


def test_undo_keeps_a_task_awake_that_a_message_has_woken(target: tessera.Tessera) -> None:
    target.define_queue("q")
    target.enqueue(queue="q", kind="k", brief={}, task_id="a")
    target.claim("q", "w")
    target.update_waits("a", 1, mailboxes=[{"name": "default"}], suspend=True)
    change_id = target.edit_tasks(["a"], priority=5).change_id
    target.send_message("a", "Continue")

    target.undo_change(change_id)

    lease = target.claim("q", "w")
    assert lease is not None
    assert lease.priority == 0
