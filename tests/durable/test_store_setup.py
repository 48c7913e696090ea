"""An app's queues, limits and schedules in the store."""

from __future__ import annotations

import shlex
from contextlib import closing
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

import tessera
from tessera import App
from tessera.cli.main import main
from tessera.errors import NotFound
from tessera.testing import World, serving


def declare(
    store: Any, *, shared: int = 0, name: str = "tick", key: str | None = None, **options: Any
) -> App:
    """Return a version of an app that has one task."""
    app = App(store, queue="q", key=key)
    app.task(lambda: "ticked", name=name, **options)
    if shared:
        app.limit("provider", at_once=shared)
    return app


def declared(store: tessera.Tessera) -> list[Any]:
    return [
        *(
            (each.name, each.cron or each.every_seconds, each.task.get("priority"))
            for each in store.schedules()
        ),
        *((each.kind, each.at_once) for each in store.limits("q").limits),
        *((each.resource, each.at_once) for each in store.shared_limits().limits),
    ]


def test_declarations_are_applied_changed_and_removed(
    store: tessera.Tessera, world: World, caplog: pytest.LogCaptureFixture
) -> None:
    worker = declare(store, shared=4, every=timedelta(minutes=1), at_once=2, priority=3).worker()
    assert declared(store) == [("q.tick", 60, 3), ("tick", 2), ("provider", 4)]
    world.pass_seconds(60)
    assert worker.run_once().output == "ticked"

    store.pause_schedule("q.tick")
    declare(store, shared=5, cron="0 3 * * *", at_once=1).setup()
    assert declared(store) == [("q.tick", "0 3 * * *", None), ("tick", 1), ("provider", 5)]
    assert store.schedules()[0].paused

    events = store.events(limit=1000)
    declare(store, shared=5, cron="0 3 * * *", at_once=1).setup()
    assert store.events(limit=1000) == events

    caplog.clear()
    declare(store, name="renamed").setup()
    assert declared(store) == []
    assert [message.split()[0] for message in caplog.messages] == ["Removed"] * 3


def test_what_others_set_is_kept(store: tessera.Tessera, caplog: pytest.LogCaptureFixture) -> None:
    """That is an operator's settings and limits, a limit changed by hand, and another app's declarations."""
    before = store.define_queue("q", heartbeat_seconds=90, max_attempts=7)
    store.define_limit("q", kind="tick", at_once=9)
    declare(store, shared=4, retries=1).setup()
    assert store.queues() == [before]

    other = App(store, queue="other", lease_seconds=50)
    other.task(lambda: None, name="tock", every=5, uses=other.limit("provider", at_once=4))
    other.setup()
    declare(store).setup()
    assert declared(store) == [("other.tock", 5, None), ("tick", 9), ("provider", 4)]
    assert store.queues()[0].lease_seconds == 50

    store.define_shared_limit("provider", at_once=1)
    caplog.clear()
    App(store, queue="other").setup()
    assert declared(store) == [("tick", 9), ("provider", 1)]
    assert "changed by hand. If it is obsolete, run: tessera limits unshare provider" in caplog.text


def test_a_limit_changed_by_hand_lasts_until_its_declaration_changes(
    store: tessera.Tessera, caplog: pytest.LogCaptureFixture
) -> None:
    declare(store, shared=8, at_once=4).setup()
    store.define_shared_limit("provider", at_once=1)
    store.define_limit("q", kind="tick", at_once=2)
    for _ in range(2):
        declare(store, shared=8, at_once=4).setup()
        assert declared(store) == [("tick", 2), ("provider", 1)]
    assert "run: tessera limits define --all-queues --resource provider --at-once 8" in caplog.text

    declare(store, shared=9, at_once=4).setup()
    assert declared(store) == [("tick", 2), ("provider", 9)]


def test_an_interrupted_setup_is_not_a_change_by_hand(store: tessera.Tessera) -> None:
    declare(store, shared=8).setup()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("tessera.durable.deploying.targets.define", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            declare(store, shared=2).setup()
    declare(store, shared=2).setup()
    assert declared(store) == [("provider", 2)]


def test_a_tenant_does_not_replace_a_declared_limit(
    store: tessera.Tessera, caplog: pytest.LogCaptureFixture
) -> None:
    """Only an empty list does, or another limit, with one warning."""
    app = declare(store, shared=1, name="ask", uses="provider")
    task, fallback = app.tasks["ask"], app.limit("fallback", at_once=9)
    app.setup()
    for tenant in "abc":
        task.options(uses=f"tenant:{tenant}").options(priority=1).enqueue()
    assert len(store.claim_batch("q", "w", 9)) == 1

    for uses in ([], fallback, fallback):
        task.options(uses=uses).enqueue()
    assert len(store.claim_batch("q", "w", 9)) == 3
    assert caplog.text.count("drops the limit on provider") == 1


def test_children_that_name_their_tenant_take_turns(store: tessera.Tessera) -> None:
    app, order = App(store), list[str]()

    @app.task(uses=app.limit("provider", at_once=1), priority=0)
    def child(tenant: str) -> None:
        order.append(tenant)

    @app.task(priority=1)
    async def parent(context: tessera.TaskContext, tenant: str, items: int) -> None:
        await context.map(child.options(uses=f"tenant:{tenant}"), [tenant] * items)

    parent.enqueue("large", 12)
    parent.enqueue("small", 2)
    list(iter(app.worker().run_once, None))
    assert order[:5].count("small") == 2


def test_one_tasks_retries_do_not_spread(store: tessera.Tessera) -> None:
    """The other tasks and the queue keep the operator's number."""
    store.define_queue("q", max_attempts=4, backoff_base_seconds=0)
    for options in ({"retries": 9}, {"retries": 0}, {}):
        app = declare(store, **options)
        app.task(lambda: 1 / 0, name="other").enqueue()

        assert len(list(iter(app.worker().run_once, None))) == 4
        assert store.queues()[0].max_attempts == 4


@pytest.mark.costly
def test_an_ordinary_key_is_told_what_to_run(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Over HTTP, the commands in the error make the app work."""
    path = str(tmp_path / "store.db")
    options = dict(shared=2, retries=9, per_minute=60, cron="0 3 * * *", timezone="Europe/Berlin", uses="a b")

    def run(lines: list[str]) -> None:
        for line in lines:
            result = CliRunner().invoke(main, [*shlex.split(line)[1:], "--store", path])
            assert result.exit_code == 0, result.output

    with tessera.open(path) as store:
        key = store.issue_key(queues=["q"]).key
    with serving(path) as service:
        app = declare(service.url, key=key, **options)
        with pytest.raises(NotFound, match="tessera queues define q --heartbeat-seconds 5 "):
            app.tasks["tick"].enqueue()
        with pytest.raises(NotFound, match="With an admin key") as raised:
            app.worker()
        run(raised.value.detail.splitlines()[1:])
        handle = app.tasks["tick"].enqueue()
        app.work(drain=True)

        assert handle.result() == "ticked"
        assert "run:" not in caplog.text
        app.close()

        app = declare(service.url, key=key)
        app.setup()
        app.close()
        assert [message.partition("run: ")[2] for message in caplog.messages[-2:]] == [
            "tessera limits define q --kind tick",
            "tessera schedules remove q.tick",
        ]


@pytest.mark.parametrize("style", ["async", "sync"])
def test_a_map_creates_a_missing_queue(tmp_path, style):
    with closing(tessera.App(tmp_path / "store.db")) as app:

        @app.task
        def double(number: int) -> int:
            return 2 * number

        async def flow(context: tessera.TaskContext) -> list[int]:
            return await context.map(double.options(queue="other"), [1, 2])

        def sync_flow(context: tessera.SyncTaskContext) -> list[int]:
            return context.map(double.options(queue="other"), [1, 2])

        handle = app.task(flow if style == "async" else sync_flow).enqueue()
        app.worker().run(once=True)
        assert app.store.counts().queues["other"].ready == 2
        app.worker(queues=[*app.queues, "other"]).run(drain=True)
        assert handle.result(timeout=0) == [2, 4]
