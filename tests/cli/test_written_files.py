"""The files that commands write, and what `restore` says about a backup that it cannot use."""

import os
import stat
import subprocess
from pathlib import Path

import pytest


@pytest.fixture
def open_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.mark.parametrize(
    "command", ["export -o out", "results q -o out", "objects get b k -o out", "backup out"]
)
def test_a_file_of_stored_data_is_private(cli, store, open_umask, command):
    store.define_queue("q")
    store.define_bucket("b")
    store.put_object("b", "k", b"content")
    cli(*command.split())

    assert stat.S_IMODE(Path("out").stat().st_mode) == 0o600


@pytest.mark.parametrize("kept", [0, 10, 100, 4_096, 100_000, -4_096])
def test_a_truncated_backup_is_named(cli, tmp_path, kept):
    cli("enqueue", "q", "Prune the roses")
    cli("backup", "whole.db")
    Path("cut.db").write_bytes(Path("whole.db").read_bytes()[:kept])

    error = cli("restore", "cut.db", "--store", str(tmp_path / "other.db"), code=1).stderr
    assert "nothing was restored because the backup cut.db is " in error


@pytest.mark.parametrize("directory", [".", "notes [2026]"])
def test_a_new_store_is_not_in_git_status(cli, tmp_path, monkeypatch, directory):
    project = tmp_path / "project"
    (project / directory).mkdir(parents=True)
    subprocess.run(["git", "init", "-q", project], check=True)
    monkeypatch.chdir(project / directory)
    cli.env["TESSERA_STORE"] = None
    cli("enqueue", "q", "Prune the roses")

    assert Path("tessera.db").exists()
    assert subprocess.check_output(["git", "status", "--porcelain"]) == b""
