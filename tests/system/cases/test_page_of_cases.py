"""The table of faults in README.md matches the tests."""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from pathlib import Path

import pytest

HERE = Path(__file__).parent
FILES = [
    path
    for name in ("system/cases", "server", "system/chaos")
    for path in (HERE.parents[1] / name).glob("test_*.py")
]


def faults_by_file() -> dict[Path, dict[str, list[str]]]:
    """Return the docstrings of the fault tests, grouped by file and fault number."""
    found: dict[Path, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for path in FILES:
        for node in ast.parse(path.read_text(encoding="utf-8")).body:
            if isinstance(node, ast.FunctionDef) and (named := re.match(r"test_([a-z]\d\d)_", node.name)):
                found[path][named[1].upper()].append(ast.get_docstring(node) or "")
    return found


@pytest.mark.costly
def test_page_lists_every_test_of_a_fault() -> None:
    """Each test file has one row, which lists exactly the faults that the file tests."""
    page = (HERE / "README.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| \[(test_\w+\.py)\]\((.+?)\) \| .+ \| ([A-Z0-9 ]+) \|$", page, re.MULTILINE)
    listed = [((HERE / link).resolve(), numbers.split()) for _, link, numbers in rows]

    assert sorted(listed) == sorted((path, sorted(faults)) for path, faults in faults_by_file().items())


def test_docstrings_start_with_fault_number() -> None:
    """The docstring of each fault test starts with the fault's number and ends with a period."""
    for faults in faults_by_file().values():
        for number, docs in faults.items():
            for doc in docs:
                assert re.match(rf"{number}: [a-zA-Z](?s:.+)\.$", doc.strip()), doc
