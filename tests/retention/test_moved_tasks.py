"""Events expire by queue, so retention can remove any part of the history of a task that changed queues."""

from __future__ import annotations

from pathlib import Path

import pytest

import tessera
from tessera.testing import World


@pytest.mark.parametrize("moves", [["short"], ["short", "long"]], ids=["end", "middle"])
@pytest.mark.parametrize("engine", ["sqlite", pytest.param("postgres", marks=pytest.mark.external)])
def test_the_store_still_verifies(request, tmp_path: Path, world: World, engine: str, moves) -> None:
    """A false finding would also make `backup` fail."""
    url = request.getfixturevalue("dsn") if engine == "postgres" else str(tmp_path / "store.db")
    with tessera.open(url, runtime=world.runtime()) as store:
        store.define_queue("long")
        store.define_queue("short")
        task_id = store.enqueue(queue="long", kind="k", brief={})
        for queue in moves:
            store.edit_tasks([task_id], queue=queue)
            store.release(task_id, store.claim(queue, "w").fencing_token)
        store.submit(task_id, store.claim(moves[-1], "w").fencing_token, None, "key")
        store.enqueue(queue="long", kind="k", brief={})  # the log's latest event is never removed
        world.pass_seconds(3_600)
        store.set_retention("events", "short", 0)

        assert store.remove_expired() > 0
        assert store.verify().findings == []
