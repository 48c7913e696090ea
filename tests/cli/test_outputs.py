"""Output errors: a closed pipe and a full disk."""

from __future__ import annotations

import os
import resource
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.costly


# In unbuffered mode, Python ignores a partial write.
BUFFERED = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
LONG = [sys.executable, "-m", "tessera.cli.main", "openapi"]  # prints more than a pipe holds


@pytest.mark.usefixtures("new_interpreters")
def test_closed_pipe_exits_silently() -> None:
    """A closed pipe ends the command silently."""
    with subprocess.Popen(LONG, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=BUFFERED) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        assert process.stdout.read(1) == b"{"
        process.stdout.close()
        assert process.stderr.read() == b""
    assert process.returncode == 1


def test_write_error_is_reported_on_one_line(tmp_path: Path) -> None:
    """An OS error is reported on one line with a code, like a store error."""
    with (tmp_path / "out").open("wb") as file:
        process = subprocess.run(
            LONG,
            stdout=file,
            stderr=subprocess.PIPE,
            text=True,
            check=False,
            env=BUFFERED,
            preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (100, 100)),
        )
    expected = "error: internal: operating system error: File too large\n"
    assert (process.returncode, process.stderr) == (1, expected)
