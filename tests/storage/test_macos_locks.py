"""A store's locks work with the `fcntl` commands and structures of macOS, which are simulated here."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.support.platforms import simulating

pytestmark = pytest.mark.usefixtures("new_interpreters")


PROGRAM = """
import os, subprocess, sys, tessera
path = sys.argv[1]

def open_elsewhere(name):
    command = [sys.executable, "-m", "tessera", "--store", name, "counts"]
    return subprocess.run(command, capture_output=True, text=True).stderr

with tessera.open(path) as store:
    store.enqueue(queue="q", kind="k", brief={})
    for end in ("", "-wal", "-shm"):
        open(path + end).close()  # releases SQLite's own locks
    assert open_elsewhere(path) == ""
    assert os.path.exists(path + "-wal")
    store.enqueue(queue="q", kind="k", brief={})
    os.link(path, path + ".link")
    assert "open under another name" in open_elsewhere(path + ".link")
    assert "OFD" not in str(tessera.doctor(path))
"""


@pytest.mark.costly
def test_locks_survive_a_closed_file_and_reveal_a_second_name(path: str) -> None:
    subprocess.run([sys.executable, "-c", PROGRAM, path], env=os.environ | simulating("darwin"), check=True)
