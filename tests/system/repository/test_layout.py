"""Test modules share no helpers, and generated files are marked as such."""

import ast
import subprocess
from importlib import import_module
from pathlib import Path

import pytest

from generators import GENERATORS

ROOT = Path(__file__).parents[3]
# Not the conformance suite, whose files are locked.
DIRECTORIES = ("tests", "benchmarks", "interop", "make", "release")
PARTIAL_GENERATORS = {"keyword_docs"}  # rewrites only docstrings


def borrowed_helpers(source: str) -> list[str]:
    """Return the names that `source` takes from test modules, except tests, which it may run again."""
    nodes = list(ast.walk(ast.parse(source)))
    imported = {}
    for node in nodes:
        if isinstance(node, ast.Import | ast.ImportFrom):
            package = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            imported |= {alias.asname or alias.name: package + alias.name for alias in node.names}
    names = list(imported.values())
    for node in nodes:
        if isinstance(node, ast.Attribute) and (owner := imported.get(ast.unparse(node.value))):
            names.append(f"{owner}.{node.attr}")
    return [name for name in names if is_helper_in_test_module(name)]


def is_helper_in_test_module(name: str) -> bool:
    path = name.split(".")
    member = path.pop()
    is_in_test_module = any(part.startswith("test_") for part in path)
    return is_in_test_module and path[0] in DIRECTORIES and not member.startswith("test_")


@pytest.mark.parametrize(
    ("source", "borrowed"),
    [
        ("from tests.test_a import helper", ["tests.test_a.helper"]),
        ("from tests import test_a as a\na.helper()", ["tests.test_a.helper"]),
        ("import tests.test_a\ntests.test_a.helper()", ["tests.test_a.helper"]),
        ("from tests import test_a\ntest_b = test_a.test_b", []),
        ("from tests.support import helper", []),
    ],
)
def test_borrowed_helpers_are_found(source: str, borrowed: list[str]) -> None:
    assert borrowed_helpers(source) == borrowed


@pytest.mark.costly
def test_no_module_takes_helpers_from_a_test_module() -> None:
    found = [
        f"{path.relative_to(ROOT)}: {name}"
        for directory in DIRECTORIES
        for path in (ROOT / directory).rglob("*.py")
        if "node_modules" not in path.parts
        for name in borrowed_helpers(path.read_text(encoding="utf-8"))
    ]

    assert found == [], "move each to a support module beside its tests, or to conftest.py"


@pytest.mark.costly
@pytest.mark.parametrize("generator", sorted(set(GENERATORS) - PARTIAL_GENERATORS))
def test_generated_files_are_marked(generator: str) -> None:
    names = [str(path.relative_to(ROOT)) for path in import_module(f"generators.{generator}").files()]

    attributes = subprocess.check_output(["git", "check-attr", "--all", *names], cwd=ROOT, text=True)

    expected = [f"{name}: linguist-generated: set" for name in names]
    assert attributes.splitlines() == expected, "update .gitattributes"
