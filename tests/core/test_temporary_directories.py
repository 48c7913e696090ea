"""Temporary directories are swept after their process is killed, but not while it runs."""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tessera.core.system.temporary_directories import TemporaryDirectory, sweep
from tessera.testing.postgres import Server

HOLD = """
import sys
from tessera.core.system.temporary_directories import TemporaryDirectory
from tessera.testing.postgres import Server
made = TemporaryDirectory("mine-"), Server()
(made[0].path / "file").write_text("x")
print("made", flush=True)
sys.stdin.read()
"""


@pytest.fixture
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The parent directory for this process's and its children's temporary directories."""
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return tmp_path


@pytest.mark.external
def test_what_a_killed_process_has_left_is_removed(temporary: Path) -> None:
    """A live process's directories survive a sweep, and a killed process's do not.

    A test cluster sweeps before it creates its own directory.
    """
    with subprocess.Popen([sys.executable, "-c", HOLD], stdin=-1, stdout=-1, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "made\n"
        left = set(temporary.iterdir())
        sweep("mine-")
        own = Server()
        assert left < set(temporary.iterdir())
        process.kill()
    sweep("mine-")
    assert sorted(one.name[:11] for one in temporary.iterdir()) == ["tessera-pg."] * 2
    other = Server()
    assert set(temporary.iterdir()) == {own.folder, other.folder}
    own.throw_away()
    other.throw_away()
    assert list(temporary.iterdir()) == []


def test_what_is_no_folder_of_ours_stays(temporary: Path) -> None:
    """A sweep ignores other names, regular files, and symbolic links and their targets."""
    (temporary / "elsewhere").mkdir()
    (temporary / "mine-file").write_text("x")
    (temporary / "mine-link").symlink_to(temporary / "elsewhere")
    sweep("mine-")
    assert {one.name for one in temporary.iterdir()} == {"elsewhere", "mine-file", "mine-link"}


def test_a_folder_is_for_its_user_and_its_time(temporary: Path) -> None:
    """The directory is private, is removed on exit, and can safely be removed twice."""
    scratch = TemporaryDirectory("mine-")
    with scratch as path:
        assert path.stat().st_mode & 0o777 == 0o700
        (path / "file").write_text("x")
        assert path.name.startswith("mine-")
    assert not path.exists()
    scratch.remove()
