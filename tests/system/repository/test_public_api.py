"""The public modules stay compatible with the last release, and examples use only them."""

from __future__ import annotations

import ast
import gc
import re
import subprocess
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name

import griffe
import pytest

import tessera
from tessera.durable.stored import classes
from tests.support.last_release import released_source

pytestmark = pytest.mark.costly


ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "docs/reference/compatibility.md").read_text(encoding="utf-8")
MODULES = re.findall(r"^\| `(tessera[\w.]*)` \|[^|]*\|$", PAGE, re.MULTILINE)
# The changes since the last release that Griffe reports. Each is harmless, or has a step in the changelog.
ACCEPTED: set[str] = set()
IMPORT = re.compile(r"\b(?:from tessera[\w.]* import (?:\([^)]*\)|[\w, *]+)|import tessera(?:\.\w+)+)")


def load_api(source: Path) -> griffe.Module:
    """Parse the package in the directory `source`, and mark only its declared modules as public."""
    gc.disable()  # it would rescan the growing tree again and again
    try:
        package = griffe.load(
            "tessera", search_paths=[source], try_relative_path=False, allow_inspection=False
        )
    finally:
        gc.enable()
    for module in public_modules(package):
        for member in module.members.values():
            if not member.is_alias and member.is_module:
                member.public = member.path in MODULES
    return package


def public_modules(module: griffe.Module) -> Iterator[griffe.Module]:
    """Yield `module` and the public modules below it."""
    yield module
    for member in module.members.values():
        if member.path in MODULES:
            yield from public_modules(member)


def present_class(path: str) -> type:
    """Return the class that the last release had at a dotted path. One of Tessera's may have moved."""
    module, _, name = path.rpartition(".")
    return classes.find(f"{module}:{name}") if path.startswith("tessera.") else resolve_name(path)


def has_lost_no_public_base(change: griffe.Breakage) -> bool:
    """Return True if the bases that Griffe reports as removed are Tessera's own mixins, or remain."""
    return change.kind is griffe.BreakageKind.CLASS_REMOVED_BASE and all(
        base.canonical_path.startswith(("tessera.api.", "tessera.library."))
        or issubclass(resolve_name(change.obj.path), present_class(base.canonical_path))
        for base in change.old_value
    )


def breaking_changes(old: griffe.Module, new: griffe.Module) -> dict[str, str]:
    """Return the explanation of each breaking change, by the path of the changed object."""
    changes = {
        change.obj.path: change.explain()
        for change in griffe.find_breaking_changes(old, new)
        if not has_lost_no_public_base(change)
    }
    changes.pop("tessera.core.names.VERSION", None)
    return changes


def internal_imports(text: str) -> list[str]:
    """Return the internal modules and names that Python code, or the code in a page, imports."""
    public = {*MODULES, *(f"{module}.{name}" for module in MODULES for name in import_module(module).__all__)}
    imported = []
    for statement in ast.parse("\n".join(IMPORT.findall(text))).body:
        prefix = f"{statement.module}." if isinstance(statement, ast.ImportFrom) else ""
        imported += [prefix + alias.name for alias in statement.names]
    return [name for name in imported if name not in public]


def test_nothing_public_broke_since_the_last_release() -> None:
    """Every public name of the last release can still be imported, and accepts the same calls."""
    released = load_api(released_source())

    changes = breaking_changes(released, load_api(ROOT / "src"))

    assert [explanation for path, explanation in changes.items() if path not in ACCEPTED] == []
    assert changes.keys() == ACCEPTED, "remove the obsolete entries of ACCEPTED"
    for module in public_modules(released):
        assert set(module.exports or ()) <= set(import_module(module.path).__all__)


@pytest.mark.parametrize(
    ("file", "source", "is_breaking"),
    [
        ("worker/loop.py", "def run(name, slots=1): ...", True),
        ("worker/loop.py", "def run(queue, slots=2): ...", True),
        ("worker/loop.py", "def run(queue, slots=1, *, key): ...", True),
        ("worker/__init__.py", "", True),
        ("worker/loop.py", "def run(queue, slots=1, *, key=None): ...", False),
        ("worker/internal.py", "", False),
    ],
)
def test_only_breaking_changes_are_reported(
    tmp_path: Path, file: str, source: str, is_breaking: bool
) -> None:
    """The comparison follows re-exports into internal modules, and ignores the rest of those modules."""
    old = {
        "__init__.py": "__all__ = []",
        "worker/__init__.py": "from tessera.worker.loop import run\n__all__ = ['run']",
        "worker/loop.py": "def run(queue, slots=1): ...",
        "worker/internal.py": "def poll(): ...",
    }
    for version, files in (("old", old), ("new", old | {file: source})):
        (tmp_path / version / "tessera/worker").mkdir(parents=True)
        for name, text in files.items():
            (tmp_path / version / "tessera" / name).write_text(text)

    assert bool(breaking_changes(load_api(tmp_path / "old"), load_api(tmp_path / "new"))) == is_breaking


def test_public_names_can_be_imported() -> None:
    """Lazily imported names also exist at run time, which Griffe cannot see."""
    assert {"tessera", *(f"tessera.{name}" for name in tessera._MODULES)} <= set(MODULES)
    for module in map(import_module, MODULES):
        assert [name for name in module.__all__ if not hasattr(module, name)] == []


def test_examples_and_guides_import_only_public_names() -> None:
    """Code that users copy depends on nothing internal."""
    command = ["git", "ls-files", "README.md", "docs/*.md", "examples/*.py", "examples/*.md"]
    files = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    found = {file: internal_imports((ROOT / file).read_text(encoding="utf-8")) for file in files}
    assert found
    assert {file: names for file, names in found.items() if names} == {}


def test_internal_imports_are_found() -> None:
    """Every form of import is recognized."""
    text = (
        "import tessera.core\n  from tessera import (\n App,\n app)\nfrom tessera.worker.slots import A as B"
    )
    assert internal_imports(text) == ["tessera.core", "tessera.app", "tessera.worker.slots.A"]
