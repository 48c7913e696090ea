"""The queue that is fair across keys."""

from __future__ import annotations

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from tessera.server.throttling import FairQueue


def drain(turns: FairQueue[str]) -> list[str]:
    """Drain the queue and return its items in order."""
    order = []
    while (item := turns.next()) is not None:
        order.append(item)
    return order


def test_one_key_is_served_in_order() -> None:
    """Items with one key leave in arrival order."""
    turns: FairQueue[str] = FairQueue()
    for n in range(5):
        turns.add("k", str(n), 1 + n % 2)

    assert len(turns) == 5
    assert drain(turns) == ["0", "1", "2", "3", "4"]
    assert len(turns) == 0


def test_a_busy_key_does_not_delay_a_quiet_one() -> None:
    """An item with a new key goes second, even behind a hundred with another key."""
    turns: FairQueue[str] = FairQueue()
    for _ in range(100):
        turns.add("many", "many", 1)
    assert turns.next() == "many"
    turns.add("few", "few", 1)

    assert drain(turns)[:2] == ["few", "many"]


def test_a_batch_is_charged_by_its_size() -> None:
    """After a batch of ten, the other key gets ten turns."""
    turns: FairQueue[str] = FairQueue()
    for n in range(20):
        turns.add("batches", f"b{n}", 10)
        turns.add("singles", f"s{n}", 1)

    first = [item[0] for item in drain(turns)[:22]]
    assert Counter(first) == {"b": 2, "s": 20}


def test_an_idle_key_accumulates_no_credit() -> None:
    """An idle key accumulates no credit."""
    turns: FairQueue[str] = FairQueue()
    turns.add("away", "a", 1)
    turns.next()
    for _ in range(100):
        turns.add("here", "h", 1)
    for _ in range(90):
        turns.next()
    for _ in range(10):
        turns.add("away", "a", 1)

    assert "".join(drain(turns))[:6] in ("ahahah", "hahaha")


@given(st.lists(st.one_of(st.tuples(st.sampled_from("abc"), st.integers(1, 9)), st.none()), max_size=80))
def test_every_item_is_served_exactly_once(steps: list[tuple[str, int] | None]) -> None:
    """Every item leaves exactly once, in arrival order within its key."""
    turns: FairQueue[str] = FairQueue()
    arrived: list[str] = []
    served: list[str] = []
    for number, step in enumerate(steps):
        if step is None:
            if (item := turns.next()) is not None:
                served.append(item)
        else:
            arrived.append(f"{step[0]}{number}")
            turns.add(step[0], arrived[-1], step[1])
    served += drain(turns)

    for key in "abc":
        assert [item for item in served if item[0] == key] == [item for item in arrived if item[0] == key]
    assert len(served) == len(arrived)
