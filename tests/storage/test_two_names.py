"""Tests for one store file with two hard links, for which SQLite would keep separate WALs."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

import tessera
from tessera.core.errors import Unavailable
from tessera.storage.sqlite.lasting_locks import OPEN_ELSEWHERE


def test_an_open_store_cannot_be_opened_through_a_hard_link(path: str) -> None:
    """While a store is open, opening it through another hard link is rejected, and `doctor` agrees."""
    other = f"{path}.link"
    os.link(path, other)
    with tessera.open(path) as store:
        with pytest.raises(Unavailable, match="open under another name") as raised:
            tessera.open(other)
        assert raised.value.definite
        found = tessera.doctor(other)
        assert [item.says for item in found.advice if item.level == "act"] == [OPEN_ELSEWHERE]
        assert not Path(f"{other}-wal").exists()
        store.enqueue(queue="q", kind="k", brief={})
        assert tessera.doctor(path).ok
    with tessera.open(other) as store:
        assert store.counts(recount=True).queues["q"].ready == 2


def test_an_unused_hard_link_does_not_prevent_opening(path: str) -> None:
    """A store that merely has a second hard link, as from a snapshot, opens normally."""
    os.link(path, f"{path}.snapshot")
    with tessera.open(path) as store, tessera.open(path) as again:
        store.enqueue(queue="q", kind="k", brief={})
        assert again.counts().queues["q"].ready == 2
