"""An import into a store with existing data, or of only some queues, reports everything that it skips."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tessera import Tessera
from tessera.core.errors import IdempotencyConflict, InvalidRequest, InvalidState
from tessera.maintenance import export_file
from tessera.testing import World, temporary_store


@pytest.fixture
def source(world: World) -> Iterator[Tessera]:
    with temporary_store(world) as store:
        for name in ("q", "r"):
            store.define_queue(name, max_attempts=1)
        yield store


@pytest.fixture(params=[1, 500], ids=["one entry per batch", "one batch"])
def target(
    request: pytest.FixtureRequest, store: Tessera, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Tessera]:
    monkeypatch.setattr(export_file, "IMPORTED_TOGETHER_MAX", request.param)
    store.define_queue("q", max_attempts=1)
    yield store
    assert store.verify().findings == []


def put(store: Tessera, task_id: str, queue: str = "q", **spec: Any) -> str:
    return store.enqueue({"queue": queue, "kind": task_id, "brief": {}, "task_id": task_id, **spec})


def end(store: Tessera, kind: str, key: str, queue: str = "q", *, ok: bool = True) -> None:
    lease = store.claim(queue, "w", kinds=[kind])
    assert lease is not None
    store.submit(lease.task_id, lease.fencing_token, key, key, ok, None if ok else "a bug")


def remove_ended(store: Tessera, newest: str) -> None:
    """Remove the finished tasks of `q`, after adding and finishing one more."""
    put(store, newest)
    end(store, newest, newest)
    store.set_retention("tasks", "q", 0)
    store.remove_expired()


def left_out(target: Tessera, source: Tessera, queues: list[str] | None = None) -> set[str]:
    """Import twice and return what was skipped. Both runs must agree, since the first may have been
    killed.
    """
    first, second = (target.import_lines(source.export(queues)).passed_over for _ in range(2))
    assert first.keys() == second.keys()
    return set(first)


def test_nothing_is_attached_to_another_task_with_the_same_id(
    source: Tessera, target: Tessera, world: World
) -> None:
    put(target, "a")
    world.pass_seconds(1)
    put(source, "a")
    notes = {source.note(text, "a").note_id for text in "123"}
    end(source, "a", "key")
    put(source, "b", depends_on=["a"])
    assert left_out(target, source) == {"a", "key", "b -> a", *notes}
    assert (target.task("b").depends_on, target.notes("a").notes) == ([], [])


def test_a_key_or_job_id_of_another_task(source: Tessera, target: Tessera) -> None:
    for store, task_id in ((source, "a"), (target, "b")):
        put(store, task_id)
        store.claim("q", "w")
        store.register_job(task_id, 1, "job", "model")
        store.submit(task_id, 1, None, "key")
    assert left_out(target, source) == {"key", "job"}


def test_a_newer_export_does_not_give_a_result_to_an_unfinished_task(
    source: Tessera, target: Tessera
) -> None:
    put(source, "a")
    put(source, "b")
    target.import_lines(source.export())
    end(source, "b", "b-key")
    remove_ended(source, "newest")
    end(source, "a", "a-key")
    assert left_out(target, source) == {"a", "a-key", "b"}
    assert target.results("a") == []


def test_work_done_since_an_import_is_no_conflict(source: Tessera, target: Tessera, world: World) -> None:
    put(source, "a")
    end(source, "a", "a-key")
    put(source, "b", depends_on=["a"])
    target.import_lines(source.export())
    world.pass_seconds(1)
    end(target, "b", "b-key")
    remove_ended(target, "newest")
    assert left_out(target, source) == set()


def test_removed_tasks_that_share_an_id_or_a_key(source: Tessera, target: Tessera) -> None:
    for store, name in ((source, "theirs"), (target, "ours")):
        for task_id, key in (("same", name), (name, "shared")):
            put(store, task_id)
            end(store, task_id, key)
        remove_ended(store, f"newest-{name}")
    assert target.import_lines(source.export()).passed_over.keys() == {"same", "theirs receipt 1"}
    assert target.submit("ours", 1, None, "shared").replayed
    assert target.removed_task("theirs").receipts[0].state == "done"


def test_retention_survives_a_live_result_with_the_key_of_an_imported_one(
    source: Tessera, target: Tessera
) -> None:
    for store, task_id in ((source, "theirs"), (target, "ours")):
        put(store, task_id)
        end(store, task_id, "shared")
    remove_ended(source, "newest")
    target.import_lines(source.export())
    remove_ended(target, "last")
    assert target.removed_task("ours").receipts[0].state == "done"
    with pytest.raises(IdempotencyConflict):
        target.submit("ours", 1, None, "shared")


def test_another_record_gets_none_of_the_versions(source: Tessera, target: Tessera, world: World) -> None:
    for key in ("whole", "trimmed"):
        target.put_record(key, "k", "ours")
        world.pass_seconds(1)
        source.put_record(key, "k", 1)
        source.put_record(key, "k", 2, 1)
    source.set_retention("records", "trimmed", 0)
    source.remove_expired()
    assert left_out(target, source) == {"whole/k/1", "whole/k/2", "trimmed/k/2"}
    assert [target.get_record(key, "k").value for key in ("whole", "trimmed")] == ["ours", "ours"]


def test_conflicting_settings_are_not_overwritten(source: Tessera, target: Tessera) -> None:
    for number, store in enumerate((source, target), 1):
        store.define_queue("q", weight=number)
        store.set_instructions("q", f"Text {number}")
        store.define_limit("q", kind="k", at_once=number)
        store.define_schedule("s", task={"queue": "q", "kind": "k", "brief": {}}, every_seconds=60 * number)
    source.set_instructions("q", "New", kind="k")
    before = target.queues()[0], target.limits("q").limits, target.schedules()
    assert left_out(target, source) == {"queue q", "instructions q", "limit q/k", "schedule s"}
    assert (target.queues()[0], target.limits("q").limits, target.schedules()) == before
    assert [instruction.text for instruction in target.instructions("q")] == ["Text 2", "New"]


def test_shared_limits_follow_their_queues(source: Tessera, target: Tessera) -> None:
    for resource, at_once in (("account:*", 2), ("account:a", 1), ("unused", None)):
        source.define_shared_limit(resource, at_once)
    put(source, "t", uses=["account:a"])
    target.define_shared_limit("account:*", 9)
    assert target.import_lines(source.export(["q"])).passed_over.keys() == {"shared limit account:*"}
    assert [(limit.resource, limit.at_once) for limit in target.shared_limits().limits] == [
        ("account:*", 9),
        ("account:a", 1),
    ]
    assert left_out(target, source) == {"shared limit account:*"}
    assert target.shared_limits().limits[1:] == source.shared_limits().limits[1:]


def test_a_unique_key_is_taken_over_only_if_it_is_free(source: Tessera, target: Tessera) -> None:
    for key in ("held", "free"):
        put(target, f"our-{key}", unique_key=key)
        put(source, f"their-{key}", unique_key=key)
    end(target, "our-free", "key")
    assert left_out(target, source) == {"unique key of their-held"}
    assert [put(target, "new", unique_key=key) for key in ("held", "free")] == ["our-held", "their-free"]


def test_links_to_a_queue_that_was_not_exported(source: Tessera, target: Tessera) -> None:
    put(source, "input", "r")
    end(source, "input", "input", "r")
    put(source, "dead", depends_on=["input"])
    end(source, "dead", "dead", ok=False)
    put(source, "parent")
    source.claim("q", "w")
    source.split("parent", 1, [{"task_id": "child", "brief": {}}, {"task_id": "moved", "brief": {}}])
    source.edit_tasks(["moved"], queue="r")
    assert left_out(target, source, ["q"]) == {"dead -> input", "parent -> moved"}
    with pytest.raises(InvalidState):
        target.requeue("dead")


def test_an_import_does_not_finish_another_one(source: Tessera, target: Tessera) -> None:
    put(source, "parent")
    source.claim("q", "w")
    source.split("parent", 1, [{"task_id": "child", "brief": {}}])
    put(source, "other", "r")
    with pytest.raises(InvalidRequest, match="before the export's end"):
        target.import_lines(list(source.export(["q"]))[:3])
    assert left_out(target, source, ["r"]) == set()
    assert (target.task("parent").state, target.queues()[0].paused) == ("waiting", True)
    assert list(target.export())[-1]["left_out"].keys() == {"queue q"}
    assert left_out(target, source, ["q"]) == set()
    assert target.claim("q", "w").task_id == "child"
