"""Formatting helpers for generated pages and modules."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[1]
PACKAGE = ROOT / "src" / "tessera"
NOTE = "<!-- Generated from the source code by `make generate`. Do not edit. -->\n"


def table(headers: tuple[str, ...], rows: list[tuple[str, ...]]) -> str:
    """Format a Markdown table."""
    lines = [f"| {' | '.join(headers)} |", f"|{'---|' * len(headers)}"]
    return "\n".join(lines + [f"| {' | '.join(cells)} |" for cells in rows])


def tidied(text: str, path: Path) -> str:
    """Sort and prune a module's imports and format it with Ruff."""
    for arguments in (["check", "--fix", "--select", "F401,I", "-q"], ["format", "-q"]):
        command = [sys.executable, "-m", "ruff", *arguments, "--stdin-filename", str(path), "-"]
        text = subprocess.run(  # noqa: S603 - runs this environment's Ruff
            command, input=text, capture_output=True, text=True, check=True
        ).stdout
    return text
