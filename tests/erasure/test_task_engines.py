"""Erasing tasks beside other work, through a service, and after real durable runs."""

from __future__ import annotations

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

import tessera
from benchmarks import erasure as shapes
from tessera.core.errors import InvalidState, NotFound
from tessera.testing import World, die_at, serving
from tests.erasure.tenants import rows_with

POSTGRES = pytest.param("postgres", marks=pytest.mark.external)
D1 = pytest.param("d1", marks=pytest.mark.external)


@pytest.mark.parametrize("url", ["sqlite", POSTGRES, D1], indirect=True)
def test_a_family_of_several_pages_is_erased_and_the_store_continues(url):
    with tessera.open(url, runtime=World().runtime()) as store:
        store.define_queue("q")
        shapes.workflow(store, 450)
        shapes.finish(store)
        (parent,) = store.find_tasks(kind="parent").tasks
        cursor = store.export_entries("tasks", limit=1).next

        assert store.erase_tasks([parent.task_id]).erased == 451

        new = store.enqueue_batch([shapes.TASK] * 3)
        assert [entry["task_id"] for entry in store.export_entries("tasks", after=cursor).entries] == new
        assert store.verify().findings == []


@pytest.mark.costly
def test_a_killed_command_is_finished_through_the_service(url):
    with tessera.open(url) as store:
        store.define_queue("q")
        shapes.separate(store, 2_500)
        shapes.finish(store)
        key = store.issue_key(scopes=["admin"]).key
    command = ["tasks", "erase", "--store", url, "--label", "tenant=acme", "--yes"]
    die_at("erase_tasks.written:2", [sys.executable, "-m", "tessera", *command])
    reports = []

    async def erase(address):
        async with tessera.AsyncClient(address, key) as client:
            return await client.erase_tasks(labels=shapes.LABELS, progress=lambda *each: reports.append(each))

    with serving(url) as service:
        erased = asyncio.run(erase(service.url))
        assert not any(b"customer's" in path.read_bytes() for path in Path(url).parent.iterdir())
    assert (erased.erased, erased.purged) == (2_300, True)
    assert reports[0][2] == 2_300


@pytest.mark.parametrize("url", [POSTGRES], indirect=True)
@pytest.mark.parametrize("rival", ["requeue", "depend", "erase"])
def test_either_the_erasure_or_a_concurrent_use_succeeds(url, rival):
    def succeeds(operation, task_id):
        with suppress(InvalidState, NotFound):
            return bool(operation(task_id))
        return False

    with tessera.open(url) as store, tessera.open(url) as other, ThreadPoolExecutor(2) as threads:
        store.define_queue("q", max_attempts=1)
        use = {
            "requeue": other.requeue,
            "depend": lambda task_id: other.enqueue(queue="q", kind="k", brief={}, depends_on=[task_id]),
            "erase": lambda task_id: other.erase_tasks([task_id]).erased,
        }[rival]

        def erase(task_id):  # `after` skips the preview, so that the transactions overlap
            return store._call("erase_tasks", task_ids=[task_id], after=0).erased

        for number in range(15):
            task_id = store.enqueue(queue="q", kind=f"k{number}", brief={}, uses=["api"])
            lease = store.claim("q", "w", kinds=[f"k{number}"])
            store.submit(task_id, lease.fencing_token, None, task_id, ok=False, error="no")
            store.update_statistics()
            assert sum(threads.map(succeeds, (erase, use), [task_id] * 2)) == 1
        assert store.verify().findings == []


def test_a_parent_that_stays_is_reported_because_it_has_recorded_the_result(url):
    app = tessera.App(url)

    @app.task
    def page(context, number: int) -> str:
        return context.step("read", lambda: f"private page {number}")

    @app.task
    def document(context) -> int:
        return len(context.map(page, range(3)))

    with app.background():
        handle = document.enqueue()
        assert handle.result() == 3
    with app.store as store:
        children = [task.task_id for task in store.find_tasks(kind=page.name).tasks]
        assert store.erase_tasks(children).related == [handle.task_id]
        assert list(rows_with(url, None, "private page")) == ["steps"]
        assert store.erase_tasks([handle.task_id]).related == []
        assert rows_with(url, None, "private page") == {}
