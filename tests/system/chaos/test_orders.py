"""Batches from different nodes that touch the same rows in opposite order do not deadlock."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from itertools import count
from typing import Any

import pytest

import tessera
from tessera.data.records.models import RecordVersion
from tessera.library import Tessera
from tessera.queue.models import Receipt
from tests.system.race.concurrency import run_concurrently

ROUNDS = 200 if os.environ.get("TESSERA_LONG") == "1" else 15
KEYS = [f"key-{n}" for n in range(6)]
TREES = 3


@pytest.fixture
def nodes(dsn: str) -> Iterator[list[Tessera]]:
    """Four store handles on one database."""
    with ExitStack() as stack:
        yield [stack.enter_context(tessera.open(dsn)) for _ in range(4)]


def put(node: Tessera, keys: list[str], versions: dict[str, int | None]) -> list[RecordVersion]:
    """Write the records in one batch, in the given order."""
    return node.put_records(
        [{"store": "s", "key": key, "value": {}, "expected_version": versions[key]} for key in keys]
    )


def test_n04_postgres_records_in_opposite_order(nodes: list[Tessera]) -> None:
    """N04: of concurrent batches that write the same records in different orders, one succeeds.

    The others get `version_conflict`. None hangs or fails as unavailable.
    """
    versions: dict[str, int | None] = dict.fromkeys(KEYS)
    for number in range(1, ROUNDS + 1):
        orders = [KEYS, KEYS[::-1], KEYS[3:] + KEYS[:3], KEYS[::-1]]
        outcomes = run_concurrently(
            [partial(put, node, order, versions) for node, order in zip(nodes, orders, strict=True)]
        )
        done = [outcome for outcome in outcomes if isinstance(outcome, list)]
        assert len(done) == 1, outcomes
        assert [outcome for outcome in outcomes if outcome not in done] == ["version_conflict"] * 3
        versions = dict.fromkeys(KEYS, number)

    assert all(nodes[0].get_record("s", key).version == ROUNDS for key in KEYS)


def submit_all(node: Tessera, leases: list[Any], names: Iterator[int]) -> list[Receipt]:
    """Submit the leases in one batch, in the given order."""
    outcomes = node.submit_batch(
        [
            dict(
                task_id=lease.task_id,
                fencing_token=lease.fencing_token,
                output={},
                idempotency_key=f"{next(names)}",
            )
            for lease in leases
        ]
    )
    assert all(isinstance(outcome, Receipt) for outcome in outcomes), outcomes
    return [outcome for outcome in outcomes if isinstance(outcome, Receipt)]


def test_n04_postgres_children_in_opposite_order(nodes: list[Tessera]) -> None:
    """N04: concurrent batches that finish children of the same parents in opposite order all succeed.

    Each parent becomes ready when its last child ends.
    """
    names = count()
    nodes[0].define_queue("q", lease_seconds=3_600, heartbeat_seconds=600)
    for _ in range(ROUNDS):
        parents = [nodes[0].enqueue(queue="q", kind="parent", brief={}) for _ in range(TREES)]
        for lease in nodes[0].claim_batch("q", "w", TREES):
            nodes[0].split(lease.task_id, lease.fencing_token, [{"brief": {}, "kind": "child"}] * len(nodes))
        children: dict[str, list[Any]] = {parent: [] for parent in parents}
        for lease in nodes[0].claim_batch("q", "w", TREES * len(nodes), kinds=["child"]):
            children[lease.parent_id].append(lease)
        batches = [
            [children[parent][place] for parent in (parents if place % 2 else parents[::-1])]
            for place in range(len(nodes))
        ]
        run_concurrently(
            [partial(submit_all, node, batch, names) for node, batch in zip(nodes, batches, strict=True)]
        )
        assert {nodes[0].task(parent).state for parent in parents} == {"ready"}
        submit_all(nodes[0], nodes[0].claim_batch("q", "w", TREES), names)

    counts = nodes[0].counts(recount=True)
    assert counts.agree
    assert counts.queues["q"].done == ROUNDS * TREES * (1 + len(nodes))
