"""The library accepts the words that displays use, and names the right call for others."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

import tessera
from tessera.core import text_tasks
from tessera.errors import InvalidRequest, NotFound
from tessera.library import Tessera
from tests.server.running import serving


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Tessera]:
    with tessera.open(str(tmp_path / "store.db")) as store:
        store.define_queue("q", max_attempts=1)
        yield store


def test_the_short_forms_of_enqueue(store: Tessera) -> None:
    def added(*values: Any, **fields: Any) -> tuple[str, Any, bool]:
        task = store.task(store.enqueue(*values, **fields))
        return task.kind, task.brief, text_tasks.is_text(task.labels)

    assert added("q", "words") == added(queue="q", input="words") == ("task", {"do": "words"}, True)
    assert added("q", "words", kind="k") == ("k", {"do": "words"}, True)
    assert added("q", {"do": "words"}) == ("task", {"do": "words"}, False)
    assert added("q", "k", {}) == added("q", "k", input={}) == added("q", "k", brief={}) == ("k", {}, False)


def test_unclear_tasks_are_refused(store: Tessera) -> None:
    for values in [("q",), ("q", "k", {}, 1), ({"queue": "q"}, "words")]:
        with pytest.raises(TypeError, match="use enqueue"):
            store.enqueue(*values)
    for fields in [
        {"brief": {}},
        {"kind": "k", "brief": "words"},
        {"brief": {}, "input": {}},
        {"input": " "},
    ]:
        with pytest.raises(InvalidRequest):
            store.enqueue(queue="q", **fields)
    assert store.count_tasks() == 0


def test_a_generator_may_reuse_one_dict_for_its_inputs(store: Tessera) -> None:
    def tasks():
        task = {"queue": "q", "kind": "k"}
        for number in range(2):
            task["input"] = {"n": number}
            yield task

    store.define_queue("q")
    assert [store.task(each).brief for each in store.enqueue_batch(tasks())] == [{"n": 0}, {"n": 1}]


def test_input_is_another_name_for_brief(store: Tessera) -> None:
    task = {"queue": "q", "kind": "k", "input": {"n": 1}}
    [task_id] = store.enqueue_batch([task])
    store.edit_tasks([task_id], input={"n": 2})
    [child] = store.split(task_id, store.claim("q", "w").fencing_token, [{"input": {"n": 3}}])
    store.define_schedule("s", task=task, every_seconds=3600)

    assert [store.task(each).brief["n"] for each in (store.run_schedule("s"), task_id, child)] == [1, 2, 3]


def test_a_failed_task_is_found_retried_and_cancelled(store: Tessera) -> None:
    task_id = store.enqueue("q", "words")
    store.submit(task_id, store.claim("q", "w").fencing_token, None, "key", ok=False, error="no")

    for find in (store.tasks, store.overview, store.find_tasks):
        assert [task.state for task in find(state="failed").tasks] == ["dead"]
    assert len(store.queue_results("q", "failed").results) == store.count_tasks(state="failed") == 1
    assert store.cancel(store.retry(task_id)).state == "cancelled"
    with pytest.raises(InvalidRequest):
        store.tasks(state="broken")


def test_errors_name_the_right_call(store: Tessera) -> None:
    with pytest.raises(NotFound, match=r"queue_results\('q'\)"):
        store.results("q")
    with pytest.raises(TypeError, match=r"tessera\.open"):
        Tessera()


@pytest.mark.costly
def test_the_async_client_has_the_same_words(store: Tessera, tmp_path: Path) -> None:
    async def use(url: str, key: str) -> None:
        async with tessera.AsyncClient(url, key) as client:
            task_id = await client.enqueue("q", "words")
            assert await client.count_tasks(state="queued") == 1
            await client.cancel(task_id)

    with serving(tmp_path) as service:
        asyncio.run(use(f"http://127.0.0.1:{service.port}", service.admin))


def test_a_page_can_be_iterated(store: Tessera) -> None:
    assert store.tasks("q")  # an empty page is true
    tasks = [store.enqueue("q", words) for words in ("one", "two", "three")]
    assert [task.task_id for task in store.tasks("q", limit=2)] == tasks[:2]
    assert [task.task_id for task in store.find_tasks(queue="q")] == tasks[::-1]
    assert [result.task_id for result in store.queue_results("q", "ready")] == tasks
    assert msgspec.json.encode(store.notes(tasks[0])) == b'{"notes":[],"next":null}'
