"""What type checkers see of typed tasks. `make lint` checks this file with mypy; it is never run."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Protocol, assert_type, overload

import tessera
from tessera import Handle, SyncTaskContext, TaskContext, serve
from tessera.core.canonical_json import canonical
from tessera.core.errors import Forbidden
from tessera.models import Lease
from tessera.testing import TIMEOUT, run_task, run_task_async

FROM_OLDER_PATHS = (serve, canonical, Forbidden, Lease)

app = tessera.App(max_attempts=5)


@dataclass
class Doc:
    text: str


@app.task
async def summarise(context: TaskContext, doc: Doc, words: int = 10) -> str:
    return await context.step("cut", str, doc.text[:words])


@app.task(retries=1, uses=app.limit("provider", pause_on=TimeoutError), cancel_after=timedelta(hours=1))
def count(context: SyncTaskContext, doc: Doc) -> int:
    return len(context.call(summarise, doc))


@app.task(queue="other")
async def fetch(url: str) -> Doc:
    return Doc(url)


@app.task
def split(doc: Doc, *, limit: int) -> list[str]:
    return doc.text.split()[:limit]


async def right_uses(context: TaskContext, doc: Doc) -> None:
    assert_type(summarise.enqueue(doc, words=3), Handle[str])
    assert_type(count.options(task_id="c", delay=1.5).enqueue(doc).result(), int)
    assert_type(await (await fetch.enqueue_async(url="a")), Doc)
    assert_type(await split.handle("t").result_async(), list[str])
    assert_type(count.options(priority=1).app, tessera.App)
    assert_type(count.enqueue_many([doc]), list[Handle[int]])
    assert_type(await context.map(count, [doc]), list[int])
    assert_type(await context.map(summarise, [doc]), list[str])
    assert_type(await context.call(split, doc, limit=1), list[str])


async def in_tests(doc: Doc) -> None:
    assert_type(run_task(summarise, doc, approvals=[True, TIMEOUT], fake_tasks={count: 1}).result, str)
    assert_type((await run_task_async(summarise, doc, fake_steps={"ask": "text"})).result, str)


class Verdict: ...


class Accepted(Verdict): ...


class TakesDoc(Protocol):
    """Reports in its return type whether a function can be called with a `Doc` alone."""

    @overload
    def __call__(self, function: Callable[[Doc], object]) -> Accepted: ...
    @overload
    def __call__(self, function: object) -> Verdict: ...


def wrong_uses(takes_doc: TakesDoc) -> None:
    assert_type(takes_doc(count.enqueue), Accepted)
    assert_type(takes_doc(fetch.enqueue), Verdict)  # another type
    assert_type(takes_doc(fetch.options(priority=1).enqueue_async), Verdict)
    assert_type(takes_doc(split.enqueue), Verdict)  # a missing argument
    assert_type(takes_doc(count), Verdict)  # a task is not callable
