"""Typed tasks: declaring, enqueuing, running and waiting for them."""

from __future__ import annotations

import asyncio
import functools
import multiprocessing
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from email.utils import format_datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from pydantic import BaseModel

import tessera
from tessera import App, SyncTaskContext, TaskContext, TaskFailed
from tessera.core.timestamps import instant_us
from tessera.durable import InvalidValue
from tessera.errors import InvalidRequest
from tessera.testing import World
from tessera.worker import Failed, Report, Unfit
from tests.system.agents.waiting import until


class Doc(BaseModel):
    id: int
    day: date = date(2026, 1, 1)


class TooManyRequests(Exception):
    def __init__(self, **attributes: object) -> None:
        vars(self).update(attributes)


@pytest.fixture
def app(store: tessera.Tessera) -> App:
    return App(store, queue="q", backoff_base_seconds=0)


def work(app: App) -> list[Report]:
    """Run tasks one at a time until none is ready."""
    return list(iter(app.worker().run_once, None))


def test_a_pipeline_in_one_process(tmp_path: Path) -> None:
    """Sync and async tasks call each other across queues, with local classes, on a background worker."""
    app = App(tmp_path / "store.db", queue="docs")

    @dataclass
    class Summary:
        doc: Doc
        text: str

    @app.task(queue="slow", uses=app.limit("provider:fake", at_once=2))
    def summarise(doc: Doc, context, prefix: str = "doc") -> Summary:
        return Summary(doc, context.step("write", "{} {}".format, prefix, doc.id))

    @app.task
    async def report(context: TaskContext, docs: list[Doc], /, *, title: str) -> dict[str, list[Summary]]:
        return {title: await context.map(summarise, docs)}

    async def caller() -> list[Summary]:
        handles = [await summarise.enqueue_async(Doc(id=7)), *await summarise.enqueue_many_async([Doc(id=8)])]
        return await asyncio.gather(*handles)

    assert not (tmp_path / "store.db").exists()
    with app.background():
        handle = report.enqueue([Doc(id=1)], title="all", task_id="r1")

        assert handle.result(30) == report.handle("r1").result() == {"all": [Summary(Doc(id=1), "doc 1")]}
        assert [summary.text for summary in asyncio.run(caller())] == ["doc 7", "doc 8"]
    assert app.store.task("r1").brief == {"docs": [{"id": 1, "day": "2026-01-01"}], "title": "all"}
    app.close()


def test_arguments_are_validated_twice(app: App) -> None:
    """A bad call is refused at once. A bad brief or result is dead after one attempt."""
    calls = []

    @app.task
    def read(doc: Doc, context: str = "text") -> int:
        calls.append(context)
        return doc.id or "zero"

    with pytest.raises(InvalidValue, match=r"^items\[1\].doc.id: Input should be a valid integer"):
        read.enqueue_many([Doc(id=1), {"id": "one"}])
    with pytest.raises(TypeError, match="task read: missing a required argument: 'doc'"):
        read.enqueue()
    with pytest.raises(TypeError, match=r"Use read.enqueue"):
        read(Doc(id=1))
    bad_result = read.enqueue(Doc(id=0))
    by_hand, misspelt = (
        read.handle(app.store.enqueue(queue="q", kind="read", brief=brief))
        for brief in ({"doc": {"id": 5}, "context": "mine"}, {"doc": {"id": 5}, "contxt": ""})
    )

    assert len(work(app)) == 3
    assert (by_hand.result(), calls) == (5, ["text", "mine"])
    with pytest.raises(TaskFailed, match="invalid arguments for read: contxt: unknown name; expected: doc,"):
        misspelt.result()
    with pytest.raises(TaskFailed, match="invalid result of read: result: expected int, got str"):
        bad_result.result()


def test_options_and_unique_keys(app: App) -> None:
    @app.task(unique=True, priority=1)
    def fetch(page: int, lang: str = "en") -> None: ...

    @app.task(unique=lambda doc: doc.id)
    def index(doc: Doc) -> None: ...

    first = fetch.options(title="First", delay=timedelta(minutes=1)).options(priority=5).enqueue(1)
    view = app.store.task(first.task_id)

    assert (view.priority, instant_us(view.not_before) - instant_us(view.created_at)) == (5, 60_000_000)
    assert fetch.enqueue(page=1, lang="en").task_id == first.task_id != fetch.enqueue(2).task_id
    assert index.enqueue(Doc(id=1)).task_id == index.enqueue(Doc(id=1, day=date.min)).task_id
    assert fetch.enqueue(3, unique_key="k").task_id != index.enqueue(Doc(id=3), unique_key="k").task_id
    assert app.store.task(fetch.options(queue="other").enqueue(1).task_id).queue == "other"
    assert len({handle.task_id for handle in fetch.enqueue_many(range(10, 1_011))}) == 1_001
    assert fetch.enqueue_many([]) == []
    with pytest.raises(InvalidRequest, match="is a fetch task, not index"):
        index.handle(first.task_id).result()
    with pytest.raises(ValueError, match="cannot give every task the same `task_id`"):
        fetch.options(task_id="one").enqueue_many([1, 2])
    with pytest.raises(InvalidValue, match="delay: a child task cannot"):
        fetch.options(delay=1).child((1,), {})


def test_a_handle_follows_requeues(app: App, caplog: pytest.LogCaptureFixture) -> None:
    """It also times out, cancels, and warns once if there is no worker."""
    answers = [1, "wrong"]

    @app.task
    def flaky() -> int:
        return answers.pop()

    handle = flaky.enqueue()
    for _ in range(2):
        with pytest.raises(TimeoutError, match="is still queued after 10 s"):
            handle.result(timeout=10)
    assert [message.count("Start one with: tessera work ") for message in caplog.messages] == [1]
    work(app)
    assert handle.state() == "dead"
    app.store.requeue(handle.task_id)
    assert handle.state() == "ready"
    work(app)
    assert (handle.result(), handle.cancel()) == (1, False)

    unwanted = flaky.enqueue()
    assert unwanted.cancel("not needed")
    with pytest.raises(TaskFailed, match="is cancelled: not needed"):
        unwanted.result()


def test_retries(app: App, world: World) -> None:
    """Each task gets its own number of attempts in a shared queue, even after another worker's claims."""

    def fail(error: str = "KeyError") -> None:
        raise ExceptionGroup("group", [ValueError("final")]) if error == "group" else KeyError("again")

    many, few, usual = (
        app.task(name=name, **options)(fail)
        for name, options in (("many", {"retries": 5}), ("few", {"retries": 1}), ("usual", {}))
    )
    picky = app.task(fail, name="picky", no_retry=ValueError)
    handles = [many.enqueue(), few.enqueue(), usual.enqueue(), picky.enqueue("group")]
    reports = work(app)
    views = [app.store.task(handle.task_id) for handle in handles]

    assert [(view.state, view.attempts) for view in views] == [("dead", n) for n in (6, 2, 3, 1)]
    assert [view.last_error for view in views] == [*["KeyError: 'again'"] * 3, "ValueError: final"]
    assert all("in fail" in report.traceback for report in reports)

    app.store.define_queue("q", lease_seconds=20)  # reaching the hard deadline is a failure
    crashing = few.enqueue()
    for _ in range(2):
        assert app.store.claim("q", "killed").task_id == crashing.task_id
        world.pass_seconds(21)
    work(app)
    with pytest.raises(TaskFailed, match="no retries are left"):
        crashing.result()


IN_NINE_SECONDS = format_datetime(datetime.fromtimestamp(World().now_us / 1e6 + 9, UTC), usegmt=True)


@pytest.mark.costly
@pytest.mark.parametrize(
    ("error", "is_used", "seconds"),
    [
        (TooManyRequests(retry_after=timedelta(seconds=7)), True, 7),
        (TooManyRequests(response=SimpleNamespace(headers={"Retry-After": "8"})), False, 8),
        (
            ExceptionGroup("", [KeyError(), TooManyRequests(headers={"retry-after": IN_NINE_SECONDS})]),
            True,
            9,
        ),
        (TooManyRequests(retry_after="soon"), True, 30),
    ],
)
def test_pause_on(app: App, world: World, error: Exception, is_used: bool, seconds: int) -> None:
    """The resource is paused in every queue, and the task runs again without a failure."""
    provider, errors = app.limit("provider:fake", pause_on=TooManyRequests), [error]

    def call_model() -> str:
        if errors:
            raise errors.pop()
        return "text"

    @app.task(uses=provider if is_used else [], retries=0, priority=1)
    async def limited(context: TaskContext) -> str:
        return await context.step("model", call_model)

    handle = limited.enqueue()
    assert [report.word for report in work(app)] == ["released"]
    app.task(call_model, queue="other", uses=provider).enqueue()
    world.pass_seconds(seconds - 0.5)
    assert work(app) == []
    world.pass_seconds(1)
    assert [report.word for report in work(app)] == ["done", "done"]
    assert (handle.result(), app.store.task(handle.task_id).failures) == ("text", 0)


def test_enqueue_and_result_in_a_task(app: App) -> None:
    """Both are refused between steps, and work in a step."""

    @app.task
    def leaf() -> None: ...

    @app.task
    async def outer(context: TaskContext, how: str) -> str:
        if how == "step":
            return await context.step("start", lambda: leaf.enqueue().task_id)
        return await (leaf.enqueue_async() if how == "enqueue" else leaf.handle("any"))

    in_step, *refused = outer.enqueue_many(["step", "enqueue", "result"])

    assert len(work(app)) == 4
    assert leaf.handle(in_step.result()).state() == "done"
    for handle, remedy in zip(refused, ("enqueue", "call"), strict=True):
        with pytest.raises(TaskFailed, match=rf"use context.{remedy}\(leaf.* in a task"):
            handle.result()


def test_wrapped_functions_and_late_classes(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    """A plain wrapper keeps a function async, and a class may be defined after the task that uses it."""

    def logged(function: Any) -> Any:
        return functools.wraps(function)(lambda *args, **kwargs: function(*args, **kwargs))

    @app.task
    @logged
    async def _Late(doc: Later) -> int:  # noqa: F821, N802
        raise Failed(f"doc {doc.id}", retry=False)

    with pytest.raises(TypeError, match=r"name 'Later' is not defined. Import that name"):
        app.worker()
    monkeypatch.setitem(globals(), "Later", Doc)
    _Late.enqueue(Doc(id=3))

    assert [(report.lease.kind, report.why[-5:]) for report in work(app)] == [("late", "doc 3")]


def plain(number: int) -> None: ...
def generator() -> Any:
    yield


def variadic(*numbers: int) -> None: ...
def method(self: object) -> None: ...
def with_client(client: ThreadPoolExecutor) -> None: ...
async def with_sync_context(context: SyncTaskContext) -> None: ...


@pytest.mark.parametrize(
    ("function", "options", "message"),
    [
        (generator, {}, "return a list"),
        (variadic, {}, "take a list or a dict"),
        (method, {}, "is an unbound method"),
        (with_client, {}, "client: ThreadPoolExecutor cannot be stored as JSON. Use plain data"),
        (with_sync_context, {}, "annotate context as tessera.TaskContext"),
        (lambda: None, {}, r"Write @app.task\(name=...\)"),
        ("name", {}, r"write @app.task\(name='name'\)"),
        (plain, {"name": "taken"}, "already has a task named taken"),
        (plain, {"retry": 1}, "did you mean no_retry or retries"),
        (plain, {"timeout": 3}, r"limit a step with context.options\(timeout="),
        (plain, {"retries": 20}, "from 0 to 19"),
        (plain, {"no_retry": ValueError()}, "takes an exception class"),
        (plain, {"queue": "A Queue"}, "task plain: queue: "),
        (plain, {"at_once": 0}, "task plain: at_once: "),
        (plain, {"unique": "key"}, "unique_key"),
        (plain, {"cron": "61 * * * *"}, "task plain: cron: "),
        (plain, {"every": 60}, "give number a default"),
    ],
)
def test_mistakes_are_refused_at_once(function: Any, options: dict[str, Any], message: str) -> None:
    app = App()
    app.task(plain, name="taken")

    with pytest.raises((TypeError, ValueError), match=message):
        app.task(function, **options)


def test_a_failed_background_worker_does_not_hang_the_caller(tmp_path: Path) -> None:
    app = App(tmp_path / "store.db")

    @app.task
    def needs_tool() -> None:
        raise Unfit("no tool")

    with pytest.raises(Unfit, match="no tool"), app.background():
        needs_tool.enqueue().result()
    app.close()


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")
def test_threads_and_forks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Threads share one store, which they may all be first to use. A forked child opens the same file."""
    monkeypatch.chdir(tmp_path)
    app = App("store.db")
    task = app.task(plain)
    with ThreadPoolExecutor(4) as threads:
        assert len(set(threads.map(lambda number: task.enqueue(number) and app.store, range(4)))) == 1
    (tmp_path / "elsewhere").mkdir()
    monkeypatch.chdir("elsewhere")
    child = multiprocessing.get_context("fork").Process(target=task.enqueue, args=(4,))
    child.start()
    child.join()

    asyncio.run(app.serve(drain=True))
    assert (child.exitcode, app.store.counts().queues["default"].done) == (0, 5)
    app.close()


def test_a_draining_worker_says_what_it_waits_for(tmp_path, caplog):
    caplog.set_level("INFO", "tessera.worker")
    with closing(tessera.App(tmp_path / "store.db")) as app, ThreadPoolExecutor() as threads:

        @app.task
        async def ask(context: tessera.TaskContext) -> bool:
            return await context.approval("Publish?")

        ask.enqueue()
        worker = app.worker()
        threads.submit(worker.run, drain=True)
        try:
            until(lambda: "draining: 1 waiting for an answer" in caplog.text, "the message")
        finally:
            worker.stop()


@pytest.mark.parametrize("count", [1, pytest.param(1_001, marks=pytest.mark.costly)])
def test_a_draining_worker_names_a_misspelled_function(store, caplog, count):
    app = App(store)
    handle = app.task(lambda: 7, name="summarise").enqueue()
    typo = store.enqueue(queue="default", kind="summarize", brief={})
    store.enqueue(queue="default", kind="summarise", brief={}, depends_on=[typo])
    if count > 1:
        store.enqueue_batch([{"queue": "default", "kind": "summarize", "brief": {}}] * (count - 1))
    app.work(drain=True)

    assert handle.result(timeout=0) == 7
    assert (
        "no running worker has a function or handler named 'summarize' (did you mean 'summarise'?"
        in caplog.text
    )
