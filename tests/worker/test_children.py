"""Handlers that split into no children or very many, and parents that die of their children."""

from __future__ import annotations

import pytest

from tessera.errors import TaskFailed
from tessera.worker import Failed, Split, Worker


def fan_in(lease, context):
    if not lease.children:
        return Split({"kind": "leaf", "brief": {"n": n}} for n in range(lease.brief["count"]))
    return sum(child.output for child in lease.children)


@pytest.mark.parametrize("count", [0, 150])
def test_a_split_may_have_any_size(backend, count) -> None:
    task_id = backend.enqueue(brief={"count": count})
    worker = backend.worker(parallel=32)
    worker.handles("k")(fan_in)
    worker.handles("leaf")(lambda lease, context: lease.brief["n"])

    worker.run(drain=True)

    assert backend.store.result(task_id, timeout=0) == sum(range(count))
    assert backend.owner.task(task_id).attempts == (2 if count else 1)


@pytest.mark.costly
def test_outputs_beyond_the_lease_reach_the_handler(store) -> None:
    """A lease has room for 4 MiB of outputs. The worker fetches the rest."""
    task_id = store.enqueue(queue="q", kind="k", brief={})
    worker = Worker("q", store, parallel=32, poll_seconds=0.01)
    worker.handles("leaf")(lambda lease, context: "x" * 30_000)

    @worker.handles("k")
    def parent(lease, context):
        if not lease.children:
            return Split([{"kind": "leaf", "brief": {}}] * 150)
        sent = store.read_lease(task_id, lease.fencing_token, "children", length=1).size
        return [sent < 4_300_000, sum(len(child.output) for child in lease.children)]

    worker.run(drain=True)

    assert store.result(task_id) == [True, 150 * 30_000]


@pytest.mark.costly
@pytest.mark.parametrize("cause", ["none", "child", "group", "other"])
def test_retrying_a_parent_reruns_the_children_that_it_died_of(store, cause) -> None:
    """Finished children are kept. A parent that died of something else keeps its dead children too."""
    root = store.enqueue(queue="q", kind="k", brief={"path": ""})
    worker = Worker("q", store, poll_seconds=0.01)
    ran = []
    broken = {"ab"}

    @worker.handles()
    async def node(lease, context):
        if len(path := lease.brief["path"]) == 2:
            ran.append(path)
            if path in broken:
                raise Failed("broken", retry=False)
            return path
        if not lease.children:
            return Split([{"brief": {"path": path + letter}} for letter in "ab"])
        for child in lease.children:
            if child.state != "done":
                failure = TaskFailed(child.task_id, child.state, None)
                causes = {"child": failure, "group": ExceptionGroup("", [failure]), "other": KeyError()}
                raise Failed("incomplete", retry=False) from causes.get(cause)
        return " ".join(child.output for child in lease.children)

    worker.run(drain=True)
    with pytest.raises(TaskFailed, match=f"task {root} is dead: incomplete"):
        store.result(root)
    broken.clear()
    ran.clear()
    store.requeue(root)
    worker.run(drain=True)

    if cause == "other":
        assert (ran, store.task(root, follow=True).state) == ([], "dead")
    else:
        assert (ran, store.result(root)) == (["ab"], "aa ab ba bb")
