"""Lease tasks and charge their budgets."""

from __future__ import annotations

from tests.queue.waits.family import Family


def spend(family: Family, usd: float, lease=None) -> None:
    lease = lease or family.lease
    cost = {"key": family.world.runtime().new_id("c"), "cost_usd": usd, "input_tokens": 10}
    family.store.record_costs(lease.task_id, lease.fencing_token, [cost])


def remove_tasks(family: Family) -> None:
    family.store.cancel(family.id, "stop")
    newer = Family(family.store, family.world, f"{family.queue}-newer")
    spend(newer, 1)
    newer.submit(newer.lease)  # the newest rows are never removed
    family.store.set_retention("tasks", family.queue, 0)
    family.store.remove_expired()
    assert family.store.tasks(family.queue).tasks == []


def lease_for(family: Family, value: str):
    """Lease a new task with a label whose key is the queue's name, so that tests can share a store."""
    family.store.enqueue(queue=family.queue, kind="run", brief={}, labels={family.queue: value})
    return family.claim("run")
