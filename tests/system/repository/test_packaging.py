"""Check that the installed package contains everything that a clone has."""

from __future__ import annotations

import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[3]
PACKAGE = ROOT / "src" / "tessera"


def test_every_file_is_packaged() -> None:
    """Every non-Python file, such as SQL, templates and styles, is listed as package data."""
    with (ROOT / "pyproject.toml").open("rb") as file:
        patterns = tomllib.load(file)["tool"]["setuptools"]["package-data"]["tessera"]
    packaged = {path for pattern in patterns for path in PACKAGE.glob(pattern)}
    files = {path for path in PACKAGE.rglob("*") if path.is_file() and "__pycache__" not in path.parts}
    beside = {path for path in files if path.suffix != ".py" and path.name != "README.md"}

    assert beside
    assert sorted(str(path.relative_to(PACKAGE)) for path in beside - packaged) == []
