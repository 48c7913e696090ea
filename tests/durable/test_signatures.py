"""Workers of different versions share a queue during a deployment."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Literal

import pytest
from pydantic import BaseModel

from tessera import App, TaskFailed, Tessera
from tessera.testing import World


class Doc(BaseModel):
    text: str


@dataclass
class TranslatedDoc:
    text: str
    lang: str = "en"


def first(docs: list[Doc], size: Literal["s"] = "s") -> str:
    return "first"


async def first_async(docs: list[Doc], size: Literal["s"] = "s") -> str:
    return "first"


def second(docs: list[TranslatedDoc], size: Literal["s", "l"] = "s", tone: str = "") -> str:
    return "second"


def deploy(store: Tessera, function: Any) -> Any:
    return App(store, queue="q").task(function, name="write")


@pytest.mark.parametrize("old", [first, first_async])
@pytest.mark.parametrize("given", [{"tone": "dry"}, {"size": "l"}, {"docs": [TranslatedDoc("a", "fr")]}])
def test_new_input_waits_for_a_newer_worker(
    store: Tessera, world: World, old: Any, given: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """No newer worker has started yet, and the old one restarts meanwhile."""
    running, new = deploy(store, old).app.worker(), deploy(store, second)
    handle = new.enqueue(**{"docs": []} | given)
    for worker in (running, deploy(store, old).app.worker()):
        assert len(list(iter(worker.run_once, None))) == 1
        world.pass_seconds(60)
    assert "left for a worker with a newer version of write" in caplog.text

    new.app.worker().run_once()
    assert (handle.result(0), store.task(handle.task_id).failures) == ("second", 0)


def test_a_removed_field_is_ignored(store: Tessera, caplog: pytest.LogCaptureFixture) -> None:
    handle = deploy(store, second).enqueue([TranslatedDoc("a")])
    deploy(store, first_async).app.worker().run_once()
    assert handle.result(0) == "first"
    assert "write ignores part of its input (unknown fields: lang)" in caplog.text


def test_extra_keys_and_typos_do_not_wait(store: Tessera) -> None:
    old, new = deploy(store, first).app.worker(), deploy(store, second)
    new.app.setup()
    extra = store.enqueue(queue="q", kind="write", brief={"docs": [{"text": "a", "source": "web"}]})
    old.run_once()
    typo = store.enqueue(queue="q", kind="write", brief={"docs": [], "tnoe": ""})
    new.app.worker().run_once()
    assert new.handle(extra).result(0) == "first"
    with pytest.raises(TaskFailed, match="tnoe: unknown name"):
        new.handle(typo).result(0)


def test_a_rollback_strands_no_task(store: Tessera, world: World) -> None:
    """The same version is protected again when it is deployed later."""
    deploy(store, first).app.setup()
    handle = deploy(store, second).enqueue([TranslatedDoc("a")])
    world.pass_seconds(25 * 3_600)
    (old := deploy(store, first).app.worker()).run_once()
    assert handle.result(0) == "first"

    world.pass_seconds(25 * 3_600)
    (new := deploy(store, second)).app.worker()
    handle = new.enqueue([TranslatedDoc("a")])
    old.run_once()
    assert store.task(handle.task_id).state == "ready"


def test_a_worker_that_cannot_read_records_waits_for_a_while(store: Tessera, world: World) -> None:
    handle = deploy(store, second).enqueue([], tone="dry")
    worker = deploy(store.as_key(store.issue_key().key), first).app.worker()
    while worker.run_once():
        world.pass_seconds(60)
    task = store.task(handle.task_id)
    assert (task.state, task.attempts, task.failures) == ("dead", 9, 1)

    for attempts in (9, 1):  # only the first task with an extra key is delayed
        task_id = store.enqueue(queue="q", kind="write", brief={"docs": [{"text": "a", "source": "web"}]})
        while worker.run_once():
            world.pass_seconds(60)
        assert (store.task(task_id).state, store.task(task_id).attempts) == ("done", attempts)


@dataclass
class Refund:
    amount: int
    dry_run: bool = False


class Event(BaseModel, extra="ignore"):
    amount: int
    dry_run: bool = False


@pytest.mark.parametrize(("hint", "state"), [(Refund, "dead"), (Event, "done")])
def test_a_misspelled_field_does_not_become_a_default(store: Tessera, hint: type, state: str) -> None:
    def refund(order):
        return order.dry_run

    refund.__annotations__ = {"order": hint}
    worker = deploy(store, refund).app.worker()
    task_id = store.enqueue(queue="q", kind="write", brief={"order": {"amount": 5, "dryrun": True}})
    worker.run_once()

    task = store.task(task_id)
    assert task.state == state
    assert state == "done" or "dryrun is unknown, and dry_run is missing" in task.last_error
