"""`tessera replay`."""

from __future__ import annotations

import sys
import threading
from contextlib import chdir
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

import tessera
from tessera import App, SyncTaskContext, TaskContext, Tessera
from tests.cli.conftest import Cli
from tests.system.released.fixtures import load_dump, unpack
from tests.system.released.pipelines.archives import ARCHIVES

pytestmark = pytest.mark.empty_database


@pytest.fixture
def module(monkeypatch: pytest.MonkeyPatch) -> Any:
    """The module `deployed`, whose app uses the default store."""
    module: Any = ModuleType("deployed")
    module.app = App(queue="q")
    monkeypatch.setitem(sys.modules, "deployed", module)
    monkeypatch.setattr(sys, "path", list(sys.path))
    return module


async def draft(context: TaskContext, text: str) -> None:
    sys.stdout.write(await context.step("draft", str.upper, text))
    await context.approval("ok?")
    await context.step("publish", pytest.fail, "a step ran")


def park(store: Tessera, *names: str) -> None:
    app = App(store, queue="q")
    tasks = {name: app.task(draft, name=name) for name in set(names)}
    for number, name in enumerate(names):
        tasks[name].enqueue("hello", task_id=f"{name}-{number}")
    list(iter(app.worker().run_once, None))


def test_unchanged_code_passes_without_effects(any_cli: Cli, store: Tessera, module: Any) -> None:
    park(store, "draft", "draft")
    store.resume("draft-1", True)
    store.enqueue(queue="q", kind="fresh", brief={})
    module.app.task(draft, at_once=1)
    module.app.task(lambda: 1 / 0, name="fresh", queue="new")
    before = store.events(), store.steps("draft-1"), store.queues()

    assert any_cli("replay", "deployed:app").stdout == "0 of 3 unfinished tasks would break.\n"
    assert (store.events(), store.steps("draft-1"), store.queues()) == before


@pytest.mark.parametrize(
    ("option", "effect"), [("reuse_changed", "keeps its recorded result"), ("rerun_changed", "runs again")]
)
def test_an_option_that_allows_changes_is_explained(cli, store, module, option, effect) -> None:
    park(store, "edited", "edited")

    @module.app.task(**{option: True})
    async def edited(context: TaskContext, text: str) -> None:
        await draft(context, f"Please: {text}")

    result = cli("replay", "deployed:app")
    assert "0 of 2 unfinished tasks would break." in result.stdout
    assert f"edited (2 unfinished) has {option}=True: any changed step {effect}." in result.stderr


@pytest.mark.costly
@pytest.mark.parametrize(("option", "result"), [("--reuse-changed", "KIND"), ("--rerun-changed", "RUDE")])
def test_a_stop_is_predicted_and_its_remedy_works(any_cli, store, module, option, result) -> None:
    @module.app.task
    async def post(context: TaskContext) -> str:
        text = texts[-1]
        shouted = await context.step("shout", lambda: text.upper())
        await context.receive()
        return shouted

    def work():
        with module.app.using(store):
            list(iter(module.app.worker().run_once, None))

    texts = ["kind"]
    with module.app.using(store):
        handle = post.enqueue(task_id="p")
        work()
        handle.send("go")
    texts.append("rude")

    predicted = any_cli("replay", "deployed:app", code=1).stdout
    assert "(the captured variable `text` differs). text was 'kind' and is now 'rude'" in predicted
    assert option in predicted
    work()
    retried = any_cli("retry", "p", option)
    assert ("repeat their effects" in retried.stderr) == (result == "RUDE")
    assert any_cli("replay", "deployed:app").stdout == "0 of 1 unfinished tasks would break.\n"
    work()
    assert store.result("p", timeout=0) == result


@pytest.mark.costly
def test_each_kind_of_problem(any_cli: Cli, store: Tessera, module: Any) -> None:
    park(store, "gone", "typed", "edited", "raises", "writes")
    store.enqueue(queue="q", kind="typed", brief={}, task_id="fresh")

    @module.app.task
    def typed(text: int) -> None: ...

    @module.app.task
    async def edited(context: TaskContext, text: str) -> None:
        await draft(context, f"Please: {text}")

    @module.app.task
    def raises(context: SyncTaskContext, text: str) -> int:
        return int(context.step("draft", str.upper, text))

    @module.app.task
    def writes(context: SyncTaskContext, text: str) -> None:
        context.store.cancel(context.task_id, "no longer needed")

    problems = any_cli.json("replay", "deployed:app", code=1)["problems"]
    assert {each["task_id"]: each["code"] for each in problems} == {
        "gone-0": "unknown_task",
        "typed-1": "invalid_input",
        "fresh": "invalid_input",
        "edited-2": "code_changed",
        "raises-3": "error",
        "writes-4": "not_checked",
    }
    text = any_cli("replay", "deployed:app", code=1).stdout
    assert "edited (hello) (edited-2)\n  Next: Guard the change" in text
    assert text.endswith("5 of 6 unfinished tasks would break. 1 could not be checked.\n")
    assert store.task("writes-4").state == "waiting"


def test_a_function_that_blocks_the_event_loop(cli: Cli, store: Tessera, module: Any) -> None:
    park(store, *["hangs"] * 4)
    released = threading.Event()

    @module.app.task
    async def hangs(text: str) -> None:
        released.wait()

    try:
        problems = cli.json("replay", "deployed:app", "--timeout", "0.1", code=1)["problems"]
    finally:
        released.set()
    assert [each["reason"].split()[0] for each in problems] == ["the", "the", "the", "skipped,"]


@pytest.mark.costly
@pytest.mark.usefixtures("module")
@pytest.mark.parametrize("engine", ["sqlite", pytest.param("postgres", marks=pytest.mark.external)])
def test_the_store_of_a_release(engine: str, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    """The command does not upgrade the schema. After an upgrade, it reads the first journal format."""
    with chdir(unpack(ARCHIVES["3f1cb8f7"], tmp_path) / engine):
        url = (
            "store.db" if engine == "sqlite" else load_dump(Path("store.sql"), request.getfixturevalue("dsn"))
        )
        command = ("replay", "tests.system.released.pipelines.tasks:app", "--store", url)
        for _ in range(2):
            assert "does not upgrade it" in Cli(url)(*command, code=1).stderr
        tessera.open(url).close()
        logs = {path: path.read_text() for path in Path().glob("*.log")}

        assert Cli(url).json(*command)["tasks"] > 10
        assert {path: path.read_text() for path in Path().glob("*.log")} == logs
