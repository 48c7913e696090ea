"""The sample store that the maintenance tests use."""

from __future__ import annotations

import copy
import shutil
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.testing import World
from tests.maintenance import sample_data


class SampleStore:
    """A store filled with sample data, its clock, and the lease, API key and approval it issued."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.world = World()
        self.path = str(directory / "store.db")
        with self.open() as store:
            self.issued: dict[str, Any] = sample_data.build(store, self.world)

    def copy_to(self, directory: Path) -> SampleStore:
        """Return an independent copy in `directory`, whose clock and ids continue from this sample's."""
        shutil.copytree(self.directory, directory, dirs_exist_ok=True)
        twin = copy.copy(self)
        twin.directory, twin.path, twin.issued = directory, str(directory / "store.db"), dict(self.issued)
        number = next(self.world._numbers)
        self.world._numbers = count(number)  # so that every copy starts with the same id
        twin.world = replace(self.world, reached=list(self.world.reached), _numbers=count(number))
        return twin

    def open(self, path: str | None = None) -> tessera.Tessera:
        """Open the store, or another one, on the sample's clock."""
        return tessera.open(path or self.path, runtime=self.world.runtime())

    def restore(self, file: str, path: str | None = None, **options: Any) -> tessera.models.Restored:
        """Restore a backup on the sample's clock."""
        return tessera.restore(file, path or self.path, runtime=self.world.runtime(), **options)

    def backup(self, name: str = "backup.db", **options: Any) -> str:
        """Back up the store and return the backup's path."""
        file = str(self.directory / name)
        with self.open() as store:
            store.backup(file, **options)
        return file


@pytest.fixture(scope="session")
def sample_template(tmp_path_factory: pytest.TempPathFactory) -> SampleStore:
    """A sample store that is never changed. Copying it is faster than filling a store for each test."""
    return SampleStore(tmp_path_factory.mktemp("sample"))


@pytest.fixture
def sample(tmp_path: Path, sample_template: SampleStore) -> SampleStore:
    """A new sample store."""
    return sample_template.copy_to(tmp_path)
