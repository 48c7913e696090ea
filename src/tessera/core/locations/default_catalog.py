"""The default *catalog*: the directory with all agents' mailboxes, unless the user names another."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path


def default_catalog(environ: Mapping[str, str] = os.environ) -> str:
    """Return TESSERA_CATALOG, or else a directory under XDG_STATE_HOME."""
    state = environ.get("XDG_STATE_HOME") or str(Path.home() / ".local" / "state")
    return environ.get("TESSERA_CATALOG") or str(Path(state) / "tessera" / "catalog")
