"""Find the crash points in the source, which are the names passed to `crash_point`."""

from __future__ import annotations

import ast
from pathlib import Path

import tessera

SOURCE = Path(tessera.__file__).parent
SEPARATELY_TESTED_PACKAGES = (
    "erasure/",
    "claims/",
    "retention/",
    "messages/",
    "wake/",
)


def named_in(directory: Path = SOURCE) -> set[str]:
    """Return the crash points under a directory. Names must be literals, or tests could not list them."""
    points = set()
    for path in sorted(directory.rglob("*.py")):
        if directory == SOURCE and str(path.relative_to(SOURCE)).startswith(SEPARATELY_TESTED_PACKAGES):
            continue  # these packages test their own crash points
        text = path.read_text(encoding="utf-8")
        for node in ast.walk(ast.parse(text)) if "crash_point(" in text else ():
            if not isinstance(node, ast.Call) or not _is_reach(node.func):
                continue
            (name,) = node.args
            assert isinstance(name, ast.Constant), f"{path.name}:{node.lineno}: use a string literal"
            points.add(name.value)
    return points


def _is_reach(called: ast.expr) -> bool:
    return getattr(called, "attr", getattr(called, "id", "")).lstrip("_") == "crash_point"
