"""Tests for store files that are removed or replaced while the library has them open."""

from __future__ import annotations

from pathlib import Path

import pytest

import tessera
from tessera.core.errors import Unavailable
from tessera.testing import World


@pytest.mark.parametrize("end", ["", "-wal", "-shm"])
def test_a_replaced_store_file_is_detected(tmp_path: Path, world: World, end: str) -> None:
    """Reads and writes fail within a second after a file is replaced, and work again once it is back."""
    file = tmp_path / f"s.db{end}"
    moved = tmp_path / "aside"
    with tessera.open(str(tmp_path / "s.db"), runtime=world.runtime()) as store:
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={})
        file.rename(moved)
        file.write_bytes(moved.read_bytes() if end else b"")
        world.pass_seconds(1)
        for action in (lambda: store.enqueue(queue="q", kind="k", brief={}), store.counts):
            with pytest.raises(Unavailable, match="removed or replaced") as raised:
                action()
            assert raised.value.definite
        moved.rename(file)
        store.enqueue(queue="q", kind="k", brief={})

        assert store.counts(recount=True).queues["q"].ready == 2


def test_a_replaced_store_directory_is_detected(tmp_path: Path, world: World) -> None:
    """Replacing the store's directory with a file or a symlink loop gives `unavailable`."""
    directory = tmp_path / "folder"
    moved = tmp_path / "aside"
    directory.mkdir()
    with tessera.open(str(directory / "s.db"), runtime=world.runtime()) as store:
        store.define_queue("q")
        directory.rename(moved)
        directory.write_text("")
        world.pass_seconds(1)
        with pytest.raises(Unavailable, match="removed or replaced"):
            store.enqueue(queue="q", kind="k", brief={})
        directory.unlink()
        directory.symlink_to(directory)
        with pytest.raises(Unavailable, match="symbolic links"):
            store.counts()
        directory.unlink()
        moved.rename(directory)

        assert store.counts(recount=True).agree
