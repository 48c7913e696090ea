"""The library's public names, help and process-bound store."""

from __future__ import annotations

import copy
import inspect
import pickle
import pydoc
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.core.errors import REGISTRY, InvalidRequest, TesseraError
from tessera.library import Tessera


def test_a_path_names_a_store(tmp_path: Path) -> None:
    """A `Path` works like a string, also for maintenance. Other types and empty paths are rejected."""
    path = tmp_path / "store.db"
    with tessera.open(path) as store:
        store.define_queue("q")
        store.backup(tmp_path / "backup.db")
    tessera.restore(tmp_path / "backup.db", tmp_path / "again.db")
    assert tessera.doctor(tmp_path / "again.db").ok
    with tessera.open(str(tmp_path / "again.db")) as store:
        assert [queue.name for queue in store.queues()] == ["q"]
    odd: Any = 5
    with pytest.raises(InvalidRequest, match="must be a path or a URL, not int"):
        tessera.open(odd)
    with pytest.raises(InvalidRequest, match="has no file path"):
        tessera.open("sqlite:///")


def test_help_lists_every_public_name() -> None:
    """`help(tessera)` and `dir(tessera)` list every public name, although names are imported lazily."""
    assert set(tessera.__all__) <= set(dir(tessera))
    text = pydoc.plain(pydoc.render_doc(tessera))
    for name in set(tessera.__all__) - {"__version__"}:
        assert f" {name}(" in text or f"class {name}" in text, name


def test_every_public_name_has_a_docstring() -> None:
    """Public names, and every method of a store, have a docstring of their own."""
    shown = [getattr(tessera, name) for name in tessera.__all__ if name != "__version__"]
    methods = [method for name, method in inspect.getmembers(Tessera) if not name.startswith("_")]
    assert len(methods) > 70
    assert [member for member in [*shown, *methods] if not inspect.getdoc(member)] == []


@pytest.mark.parametrize("duplicate", [pickle.dumps, copy.copy, copy.deepcopy])
def test_store_cannot_be_pickled_or_copied(tmp_path: Path, duplicate: Any) -> None:
    """A store cannot be pickled or copied, because its connections belong to one process."""
    with tessera.open(tmp_path / "store.db") as store, pytest.raises(TypeError, match="open it again"):
        duplicate(store)


def test_default_error_detail_is_one_line() -> None:
    """An error without a detail uses the first line of its class's docstring."""
    for kind in {TesseraError, *REGISTRY.values()}:
        assert kind().detail
        assert "\n" not in kind().detail
    assert TesseraError().detail == "An unexpected error occurred."
