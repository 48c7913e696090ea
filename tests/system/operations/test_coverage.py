"""Checks that the tests cover every operation and every error code that it can return."""

from __future__ import annotations

import ast
from functools import cache
from pathlib import Path

import pytest

from tessera.api.operations import OPERATIONS
from tessera.core.errors import REGISTRY
from tests.support.operation_records import RECORDS
from tests.support.refusals import ELSEWHERE, EVERY_VERB

TESTS = Path(__file__).parents[2]
HELPERS = {"refused", "refused_after_lapse"}
# Library methods that are aliases of an operation.
ALIASES = {"claim_or_wait": "claim", "claim_batch_or_wait": "claim_batch"}


@cache
def trees() -> dict[str, ast.Module]:
    """Parse every test file that uses the helpers for refusals."""
    sources = {str(path): path.read_text(encoding="utf-8") for path in TESTS.rglob("test_*.py")}
    return {path: ast.parse(text) for path, text in sources.items() if "tests.support.refusals" in text}


@cache
def triggered_errors() -> set[tuple[str, str]]:
    """Return each (operation, code) pair that a test triggers.

    A test calls `refused(harness, "code", store.method)` or `refused(harness, "code", harness.raw, "name")`.
    """
    found = set()
    for tree in trees().values():
        for node in ast.walk(tree):
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in HELPERS:
                code, operation = node.args[1:3]
                name = operation.attr if isinstance(operation, ast.Attribute) else "any"
                if name == "raw" and isinstance(node.args[3], ast.Constant):
                    name = node.args[3].value
                assert isinstance(code, ast.Constant), "the expected code must be a literal"
                found.add((ALIASES.get(name, name.removesuffix("_page")), code.value))
    return found


@pytest.mark.costly
def test_every_error_of_every_operation_is_triggered() -> None:
    """The tests trigger exactly the codes that `RECORDS` lists for each operation."""
    for operation in OPERATIONS:
        triggered = {code for name, code in triggered_errors() if name == operation}
        assert triggered - EVERY_VERB == RECORDS[operation].refusals, operation


def test_every_code_is_reached_or_belongs_elsewhere() -> None:
    """Every registered error code is either triggered by these tests or listed in `ELSEWHERE`."""
    assert {code for _, code in triggered_errors()} == EVERY_VERB | set().union(
        *(record.refusals for record in RECORDS.values())
    )
    assert REGISTRY.keys() - ELSEWHERE == {code for _, code in triggered_errors()}
