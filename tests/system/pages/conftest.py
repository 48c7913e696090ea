import tempfile
from pathlib import Path

import pytest


@pytest.fixture
def home():
    """A home directory whose path is short, so that printed paths do not wrap."""
    with tempfile.TemporaryDirectory(dir="/tmp", ignore_cleanup_errors=True) as directory:
        yield Path(directory).resolve()
