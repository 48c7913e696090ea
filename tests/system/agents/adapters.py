"""Link the locked adapters to where `tessera work --agent` would install them, so it downloads nothing."""

from __future__ import annotations

import json
from pathlib import Path

INSTALLED = Path(__file__).parents[3] / ".venv" / "adapters"


def link(data: Path) -> None:
    """Add the adapters to the data directory `data`, such as `~/.local/share`."""
    directory = data / "tessera" / "adapters"
    directory.mkdir(parents=True)
    for package, version in json.loads((INSTALLED / "package.json").read_text())["dependencies"].items():
        (directory / f"{package.rpartition('/')[2]}-{version}").symlink_to(INSTALLED)
