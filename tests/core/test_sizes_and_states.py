"""Sizes in bytes, and the table of a task's transitions."""

from __future__ import annotations

import itertools

import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.names import EVENT_TYPES
from tessera.core.states import ENDED, NEW, STATE_NUMBER, STATES, TASK, WAIT_REASONS
from tessera.core.text.text_sizes import check_text_size


@pytest.mark.parametrize(
    ("text", "size"), [("", 0), ("abcd", 4), ("éé", 4), ("€x", 4), ("\U0001f600", 4), ("e\u0301\x00", 4)]
)
def test_a_size_is_its_bytes(text: str, size: int) -> None:
    """A text as large as the limit passes, one larger is refused with the field and the limit."""
    check_text_size(text, "field", size)
    check_text_size(None, "field", 0)
    with pytest.raises(InvalidRequest, match=f"^field: larger than {max(size - 1, 0)} bytes"):
        check_text_size(text or "x", "field", max(size - 1, 0))


# The diagram of the specification, and three more rows: a ready task whose brief is damaged dies, a resumed
# task keeps waiting for a requeued child or dependency, and a ready one waits for that again.
DIAGRAM = {
    (None, "ready"), (None, "waiting"), ("ready", "leased"), ("leased", "done"), ("leased", "ready"),
    ("leased", "dead"), ("leased", "waiting"), ("waiting", "ready"), ("ready", "cancelled"),
    ("leased", "cancelled"), ("waiting", "cancelled"), ("ready", "dead"), ("waiting", "waiting"),
    ("ready", "waiting"),
}  # fmt: skip


def test_the_transitions_are_those_of_the_specification() -> None:
    """The transition table has exactly the expected entries."""
    named = {(None if start is None else STATES[start], STATES[end]) for start, end in TASK}
    assert named == DIAGRAM


def test_what_has_ended_has_ended() -> None:
    """Done, dead and cancelled are final, and every other state can reach them."""
    assert {STATES[state] for state in ENDED} == {"done", "dead", "cancelled"}
    assert not any(start in ENDED for start, _ in TASK)
    reachable = {NEW}
    for _ in STATES:
        reachable |= {end for start, end in TASK if start in reachable}
    assert reachable - {NEW} == set(range(len(STATES)))


def test_every_transition_has_its_events() -> None:
    """Each change of state has known events, and only a new or resumed task may be ready or waiting."""
    announced = list(itertools.chain.from_iterable(TASK.values()))
    assert all(TASK.values())
    assert set(announced) <= set(EVENT_TYPES)
    by_event = {event: {end for (_, end), events in TASK.items() if event in events} for event in announced}
    assert {event for event, ends in by_event.items() if len(ends) > 1} == {
        "enqueued",
        "requeued",
        "resumed",
        "park_expired",
    }


def test_what_is_stored_by_position_keeps_it() -> None:
    """States, wait reasons and event types are numbers in the database: their order is the format."""
    assert STATES == ("ready", "leased", "waiting", "done", "dead", "cancelled")
    assert WAIT_REASONS == ("children", "dependencies", "input")
    assert {name: STATE_NUMBER[name] for name in STATES} == {name: n for n, name in enumerate(STATES)}
    assert EVENT_TYPES[:5] == ("queue_defined", "enqueued", "claimed", "heartbeat", "submitted")
    assert len(set(EVENT_TYPES)) == len(EVENT_TYPES)
