"""A corrupt stored output is never returned."""

from __future__ import annotations

from pathlib import Path

import pytest

import tessera
from tessera.testing import World
from tests.support.raw_sql import open_sqlite


def test_a_success_with_an_error_is_whole(store: tessera.Tessera) -> None:
    """A success may also have an error. Its output still reaches the tasks that waited for it."""
    store.define_queue("q")
    first = store.enqueue(queue="q", kind="k", brief={})
    second = store.enqueue(queue="q", kind="k", brief={}, depends_on=[first])
    lease = store.claim("q", "w")
    store.submit(first, lease.fencing_token, {"sum": 1}, idempotency_key="once", error="one part was missing")
    lease = store.claim("q", "w")
    assert (lease.task_id, lease.dependencies[0].output) == (second, {"sum": 1})
    assert store.results(first)[0].error == "one part was missing"


@pytest.mark.parametrize("damage", ["'{\"sum\":2}'", "cast(x'7bff7d' as text)"])
def test_a_damaged_output_is_withheld(tmp_path: Path, world: World, damage: str) -> None:
    """A corrupt result has an error instead of an output. Leases get null with the hash and result id."""
    path = str(tmp_path / "s.db")
    with tessera.open(path, runtime=world.runtime()) as store:
        store.define_queue("q")
        parent = store.enqueue(queue="q", kind="k", brief={"part": 0})
        lease = store.claim("q", "w")
        (child,) = store.split(parent, lease.fencing_token, [{"brief": {"part": 1}}])
        dependent = store.enqueue(queue="q", kind="k", brief={}, depends_on=[child])
        lease = store.claim("q", "w")
        receipt = store.submit(child, lease.fencing_token, {"sum": 1}, idempotency_key="once")
    connection = open_sqlite(path)
    connection.execute(f"update results set output = {damage}")
    connection.close()
    with tessera.open(path, runtime=world.runtime()) as store:
        (result,) = store.results(child)
        assert (result.output, result.sha256, result.ok) == (None, receipt.sha256, True)
        assert "damaged in the store" in (result.error or "")
        (listed,) = store.child_results(parent).children
        assert (listed.state, listed.output, listed.error) == ("done", None, result.error)
        with pytest.raises(tessera.TaskFailed, match="damaged in the store"):
            store.result(child)
        leases = {lease.task_id: lease for lease in store.claim_batch("q", "w", 2)}
        for (outcome,) in (leases[parent].children, leases[dependent].dependencies):
            assert (outcome.output, outcome.output_sha256) == (None, receipt.sha256)
            assert outcome.result_id == result.result_id
