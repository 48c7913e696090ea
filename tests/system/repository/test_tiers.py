"""Every test is in a tier, and CI runs the tests of the documented guarantees."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[2]


def guarantee_tests() -> set[str]:
    tables = (TESTS / "README.md").read_text(encoding="utf-8").partition("\n## Guarantees\n")[2]
    rows = [line for line in tables.splitlines() if line.startswith("| ") and not line.endswith("| Tests |")]
    assert rows
    assert [row for row in rows if "::test_" not in row] == []
    return set(re.findall(r"`(\S+::\S+)`", tables))


def selected_by(*options: str) -> set[str]:
    """Return the tests of guarantees of which pytest selects at least one case."""
    paths = sorted(f"tests/{name}" for name in guarantee_tests())
    command = [sys.executable, "-m", "pytest", "--collect-only", "-p", "no:schemathesis", *options, *paths]
    result = subprocess.run(command, cwd=TESTS.parent, capture_output=True, text=True, check=False)

    assert result.returncode == 0, result.stdout + result.stderr
    return set(re.findall(r"^tests/([\w/.]+::\w+)", result.stdout, re.MULTILINE))


@pytest.mark.external
def test_the_tests_of_guarantees_exist_and_are_not_slow() -> None:
    assert selected_by("-m", "not slow") == guarantee_tests()


@pytest.mark.external
def test_every_guarantee_that_needs_no_program_is_in_the_first_tier() -> None:
    assert selected_by("--tier=first") == selected_by("-m", "not slow and not external")


def test_no_test_is_defined_conditionally() -> None:
    """Such a test can be missing from every tier without being reported. Mark it as slow instead."""
    conditional = [
        f"{path.relative_to(TESTS)}::{node.name}"
        for path in TESTS.rglob("test_*.py")
        if b" def test_" in path.read_bytes()
        for statement in ast.parse(path.read_bytes()).body
        if isinstance(statement, ast.If | ast.Try)
        for node in ast.walk(statement)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name.startswith("test_")
    ]

    assert conditional == []
