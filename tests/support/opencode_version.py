"""An `opencode` that only prints its version."""

import os


def install(directory, monkeypatch, printed="opencode v2.2.5"):
    """Put the program first in the PATH. Version 1 prints just its number."""
    program = directory / "opencode"
    program.write_text(f"#!/bin/sh\necho {printed}\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{directory}{os.pathsep}{os.environ['PATH']}")
