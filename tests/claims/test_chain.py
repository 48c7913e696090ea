"""Checking a topic's hash chain."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tessera.claims.models import TopicMessage
from tessera.claims.running_hash import nanoseconds, timestamp
from tessera.claims.topic_check import Break, Chain
from tests.claims.log_helpers import TOPIC, changed, rows

Rows = list[TopicMessage]
TOPIC_OF_NINE = rows([b"message %d" % n for n in range(9)])


def broken(topic: Rows) -> Break | None:
    """Return the first break in a topic's chain."""
    return Chain(TOPIC).follow(topic)


def test_valid_topic_passes() -> None:
    """A valid topic passes in one page, in several pages, and from any saved hash."""
    chain = Chain(TOPIC)
    assert [chain.follow(part) for part in (TOPIC_OF_NINE[:4], [], TOPIC_OF_NINE[4:])] == [None, None, None]
    assert (chain.sequence_number, chain.running_hash) == (9, TOPIC_OF_NINE[8].running_hash)
    kept = TOPIC_OF_NINE[4]
    later = Chain(TOPIC, 5, kept.running_hash, nanoseconds(kept.consensus_timestamp))
    assert later.follow(TOPIC_OF_NINE[5:]) is None


@given(place=st.integers(0, 8), field=st.sampled_from(["message", "running_hash"]), bit=st.integers(0, 71))
@settings(max_examples=60, deadline=None)
def test_flipped_bit_is_reported(place: int, field: str, bit: int) -> None:
    """A flipped bit in a message or running hash is reported with its row."""
    row = TOPIC_OF_NINE[place]
    content = bytearray(getattr(row, field))
    content[bit // 8] ^= 1 << bit % 8
    flipped = changed(row, **{field: bytes(content)})
    found = broken([*TOPIC_OF_NINE[:place], flipped, *TOPIC_OF_NINE[place + 1 :]])

    assert found is not None
    assert found.sequence_number == place + 1
    assert "running hash" in found.reason


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"payer_account_id": "0.0.1003"}, "running hash"),
        ({"payer_account_id": "me"}, "topic id"),
        ({"consensus_timestamp": "soon"}, "nine decimal places"),
        ({"consensus_timestamp": TOPIC_OF_NINE[3].consensus_timestamp}, "not later"),
        (
            {"consensus_timestamp": timestamp(nanoseconds(TOPIC_OF_NINE[4].consensus_timestamp) + 1)},
            "running hash",
        ),
        ({"topic_id": "0.0.1"}, "another topic"),
        ({"running_hash_version": 2}, "version"),
    ],
)
def test_any_changed_field_is_reported(fields: dict[str, object], expected: str) -> None:
    """A change to any other field of a row is detected too."""
    found = broken([*TOPIC_OF_NINE[:4], changed(TOPIC_OF_NINE[4], **fields), *TOPIC_OF_NINE[5:]])

    assert found is not None
    assert found.sequence_number == 5
    assert expected in found.reason


@pytest.mark.parametrize(
    ("change", "number", "expected"),
    [
        (lambda t: t[1:], 1, "is missing: found row 2"),
        (lambda t: t[:4] + t[5:], 5, "is missing: found row 6"),
        (lambda t: [*t[:4], t[5], t[4], *t[6:]], 5, "is swapped with row 6"),
        (lambda t: [t[1], t[0], *t[2:]], 1, "is swapped with row 2"),
        (lambda t: t[:5] + t[4:], 5, "appears where row 6 was expected"),
        (lambda t: [*t[:4], changed(t[4], sequence_number=50), *t[5:]], 5, "is missing: found row 50"),
    ],
)
def test_missing_and_swapped_rows_are_reported(
    change: Callable[[Rows], Rows], number: int, expected: str
) -> None:
    """Missing, duplicated and swapped rows are reported."""
    found = broken(change(TOPIC_OF_NINE))

    assert found is not None
    assert (found.sequence_number, expected in found.reason) == (number, True)


def test_swapped_messages_are_reported() -> None:
    """Two rows that have exchanged all but their numbers are named by the first of them."""
    first = TOPIC_OF_NINE[3]
    second = TOPIC_OF_NINE[4]
    topic = list(TOPIC_OF_NINE)
    topic[3], topic[4] = changed(second, sequence_number=4), changed(first, sequence_number=5)
    found = broken(topic)

    assert found is not None
    assert found.sequence_number == 4
