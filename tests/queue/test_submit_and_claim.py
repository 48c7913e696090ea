"""`submit_and_claim` stores its results whatever happens to its claim."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tessera.library import Tessera
from tessera.testing import World
from tests.queue.submit_batches import leased, outcome, words
from tests.support.harness import LAPSE, SETTINGS, StoreHarness
from tests.support.refusals import refused


def test_a_repeat_returns_the_same_receipts_and_leases(harness: StoreHarness, world: World) -> None:
    """The claim follows the priority order, and its key finds the leases even while work is overdue."""
    store = harness.store
    (held,) = leased(store, 1)
    _, high, middle = (harness.enqueue(priority=priority) for priority in (0, 2, 1))
    harness.enqueue(delay_seconds=1)
    request = ([outcome("absent"), outcome(held)], "q", "w", 2)

    first = store.submit_and_claim(*request, idempotency_key="next", handover=True)
    world.pass_seconds(1)
    again = store.submit_and_claim(*request, idempotency_key="next", handover=True)

    assert words(first.results) == ["not_found", "done"]
    assert [(lease.task_id, lease.handover.notes) for lease in first.leases] == [(high, []), (middle, [])]
    assert (again.results[1], again.leases) == (replace(first.results[1], replayed=True), first.leases)
    assert store.claim_batch("q", "w", 2, idempotency_key="next", handover=True) == first.leases


def test_a_reused_key_does_not_return_the_submitted_lease(harness: StoreHarness) -> None:
    """A lease that the request itself ends is not live."""
    first = harness.enqueue(priority=1)
    second = harness.enqueue()
    harness.claim(idempotency_key="same")

    both = harness.store.submit_and_claim([outcome(first)], "q", "w", 1, idempotency_key="same")

    assert [lease.task_id for lease in both.leases] == [second]


@pytest.mark.parametrize("freed", ["dependent", "slot", "lock", "retry"])
def test_the_claim_sees_what_the_submits_free(harness: StoreHarness, freed: str) -> None:
    """The freed task goes ahead of a ready task with a lower priority."""
    store = harness.store
    store.define_queue("q", backoff_base_seconds=0)
    fields: dict[str, Any] = {"alone": ["port"]} if freed == "lock" else {}
    (held,) = leased(store, 1, priority=2, **fields)
    if freed == "slot":
        store.define_limit("q", at_once=1)
    blocked = harness.enqueue(priority=1, depends_on=[held] if freed == "dependent" else [], **fields)
    harness.enqueue()

    both = store.submit_and_claim([outcome(held, ok=freed != "retry", output=7)], "q", "w", 1)

    assert [lease.task_id for lease in both.leases] == [held if freed == "retry" else blocked]
    assert [each.output for each in both.leases[0].dependencies] == ([7] if freed == "dependent" else [])


@pytest.mark.parametrize("has_dependent", [False, True])
@pytest.mark.parametrize("obstacle", ["empty", "paused", "overdue", "missing", "forbidden"])
def test_the_submits_stand_without_the_claim(
    harness: StoreHarness, world: World, obstacle: str, has_dependent: bool
) -> None:
    """`retry_after_seconds` is 0 if `claim_batch` must do overdue work or report an error."""
    store = harness.store
    store.define_queue("next", **SETTINGS, paused=obstacle == "paused")
    if obstacle != "empty":
        harness.enqueue("next")
    if obstacle == "overdue":
        harness.claim("next")
        world.pass_seconds(LAPSE)
    holder = harness.key(queues=["q"]) if obstacle == "forbidden" else store
    (held,) = leased(holder, 1)
    if has_dependent:
        harness.enqueue(depends_on=[held])

    both = holder.submit_and_claim([outcome(held)], "absent" if obstacle == "missing" else "next", "w", 1)

    assert (words(both.results), both.leases, harness.state(held)) == (["done"], [], "done")
    assert both.retry_after_seconds == (30 if obstacle in ("empty", "paused") else 0)


def test_an_expired_lease_fails_only_its_own_submit(store: Tessera, world: World) -> None:
    """The expiry is recorded first, so the claim can lease the task again."""
    store.define_queue("q", **SETTINGS)
    (held,) = leased(store, 1)
    world.pass_seconds(LAPSE)

    both = store.submit_and_claim([outcome(held)], "q", "w", 1)

    assert (words(both.results), [lease.fencing_token for lease in both.leases]) == (["stale_lease"], [2])


def test_a_malformed_request_stores_nothing(harness: StoreHarness) -> None:
    """The limits on both halves are checked before anything runs."""
    (held,) = leased(harness.store, 1)
    refused(harness, "invalid_request", harness.store.submit_and_claim, [outcome(held)], "q", "w", 0)
    refused(harness, "invalid_request", harness.store.submit_and_claim, [], "q", "w", 1)
