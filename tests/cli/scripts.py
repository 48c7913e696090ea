"""Shell scripts that stand in for the programs that a worker runs."""

from pathlib import Path


def script(name: str, text: str) -> str:
    path = Path(name).absolute()
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return str(path)
