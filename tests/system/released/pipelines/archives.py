"""The archives of pipelines that releases left unfinished."""

from __future__ import annotations

from pathlib import Path

ARCHIVES = {path.name.removesuffix(".tar.xz"): path for path in Path(__file__).parent.glob("*.tar.xz")}
