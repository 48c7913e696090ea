"""A database restored with PostgreSQL's own tools must get its new epoch before any node serves it."""

from __future__ import annotations

import pytest

import tessera
from tessera.core.errors import Unavailable


def test_postgres_new_epoch_is_rejected_while_in_use(dsn: str) -> None:
    """`new_epoch` fails without changes while a process has the store open, and succeeds afterwards."""
    with tessera.open(dsn) as store:
        store.define_queue("q")
        with pytest.raises(Unavailable, match="in use"):
            tessera.new_epoch(dsn)
        assert [event.type for event in store.events()] == ["queue_defined"]
    assert tessera.new_epoch(dsn).leases_ended == 0
