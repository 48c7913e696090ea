"""Appends to a stream are fenced and idempotent."""

import pytest

from tessera.errors import StaleLease
from tests.support.streams import events_of, shown


def test_a_stale_writer_adds_nothing_and_a_repeat_adds_nothing(harness, lease):
    part = {"step": "s", "name": "say", "chunks": '["a"]'}
    append = {"task_id": "t", "fencing_token": 1, "key": "k", "parts": [part]}

    assert [harness.store.append_streams([append]).stored for _ in range(2)] == [1, 0]
    harness.store.release("t", 1)
    with pytest.raises(StaleLease):
        harness.store.append_streams([append | {"key": "other"}])
    assert shown(events_of(harness.store, "t")) == "a"
