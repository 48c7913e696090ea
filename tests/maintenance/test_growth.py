"""The work of `backup`, `verify` and `restore` grows no faster than the store, counted in SQLite VM steps."""

import itertools

import apsw
import pytest

import tessera

pytestmark = pytest.mark.costly
FEW = 30
MANY = 10 * FEW


def count_steps(directory, number, monkeypatch):
    directory.mkdir()
    with tessera.open(directory / "store.db") as store:
        for each in range(number):
            store.define_bucket(f"b{each // 3}")
            store.put_object(f"b{each // 3}", f"file-{each}", f"first {each}".encode())
            store.put_object(f"b{each // 3}", f"file-{each}", f"second {each}".encode(), expected_version=1)
            store.put_blob(f"blob {each}".encode())
    steps = itertools.count()

    def watch(connection):
        connection.set_progress_handler(lambda: next(steps) < 0, 10)

    with monkeypatch.context() as patch:
        patch.setattr(apsw, "connection_hooks", [watch])
        with tessera.open(directory / "store.db") as store:
            marks = [next(steps)]
            assert store.verify().ok
            marks.append(next(steps))
            store.backup(directory / "backup.db")
            marks.append(next(steps))
        tessera.restore(directory / "backup.db", directory / "restored.db")
        marks.append(next(steps))
    return [after - before for before, after in itertools.pairwise(marks)]


def test_ten_times_the_files_take_at_most_twelve_times_the_steps(tmp_path, monkeypatch):
    few = count_steps(tmp_path / "few", FEW, monkeypatch)
    many = count_steps(tmp_path / "many", MANY, monkeypatch)

    for small, large in zip(few, many, strict=True):
        assert 5 * small < large <= 12 * small
