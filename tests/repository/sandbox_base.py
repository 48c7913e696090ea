"""A fixture with a directory for sandboxed projects."""

import tempfile
from pathlib import Path

import pytest


@pytest.fixture
def base():
    """A short path that any user can reach. It is not in /dev/shm, which has its own probe."""
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        yield Path(directory)
