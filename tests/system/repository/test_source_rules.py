"""Source conventions that no linter checks: banned calls, unused SQL statements, missing docstrings."""

from __future__ import annotations

import ast
import re
import subprocess
from pathlib import Path

import pytest

import tessera
from tests.support.slow_files import LONG_ONES

ROOT = Path(__file__).parents[3]
PACKAGE = Path(tessera.__file__).parent

# Banned patterns, and the files that are exempt from each.
BANNED = {
    r"^\s*(import|from) (time|random|secrets|uuid|datetime)\b": (
        "core/runtime.py",
        "cli/monitoring/commands.py",
        "timestamps.py",
        "alerts/quiet_hours.py",
        "schedules/slots.py",
        "core/cron_syntax.py",
        "runners/usage_limits.py",
        "core/time_parsing.py",
        "pages/form_answers.py",
        "stored/custom.py",
        "inputs/display.py",
    ),
    r"^\s*import apsw": (
        "connection.py",
        "writer.py",
        "wake/store.py",
        "prepared_statements.py",
        "readers.py",
        "migrate.py",
        "checkpoints.py",
        "forks.py",
        "backup_copy.py",
        "probe.py",
        "lasting_locks.py",
        "disk_state.py",
        "transfer_tables.py",
        "sqlite/transfer.py",
    ),
    r"\b(?i:select|update|delete|insert) .*\b(from|set|into)\b": (
        "connection.py",
        "writer.py",
        "wake/store.py",
        "migrate.py",
        "transfer.py",
        "transfer_tables.py",
        "d1/copying.py",
        "d1/reads.py",
        "d1/statements.py",
        "testing_postgres.py",
    ),
}


@pytest.mark.parametrize(
    "path", sorted(PACKAGE.rglob("*.py")), ids=lambda path: str(path.relative_to(PACKAGE))
)
def test_nothing_banned(path: Path) -> None:
    """The source has no direct clock access, no inline SQL and no suppressed type error."""
    text = path.read_text(encoding="utf-8")
    code = _without_docstrings(text)
    broken = [
        pattern
        for pattern, allowed in BANNED.items()
        if not path.as_posix().endswith(tuple(f"/{name}" for name in allowed))
        and re.search(pattern, code, re.MULTILINE)
    ]

    assert broken == []
    assert not re.search(r"# *type: *ignore", text)


@pytest.mark.parametrize(
    "path", sorted(PACKAGE.rglob("*.py")), ids=lambda path: str(path.relative_to(PACKAGE))
)
def test_public_names_have_docstrings(path: Path) -> None:
    """Every module, public class and public function has a docstring."""
    tree = ast.parse(path.read_text(encoding="utf-8"))
    undocumented = [
        node.name
        for node in tree.body
        if isinstance(node, ast.FunctionDef | ast.ClassDef)
        and not node.name.startswith("_")
        and ast.get_docstring(node) is None
    ]

    assert ast.get_docstring(tree) is not None
    assert undocumented == []


def test_every_statement_is_used() -> None:
    """Every SQL statement is used by a feature. An operation or field of the same name does not count."""
    interfaces = {"cli", "client", "library", "models.py", "service", "mcp", "surface.py"}
    source = "".join(
        path.read_text(encoding="utf-8")
        for path in PACKAGE.rglob("*.py")
        if path.relative_to(PACKAGE).parts[0] not in interfaces and path.name != "names.py"
    )
    names = [
        name
        for path in PACKAGE.rglob("statements*.sql")
        for name in re.findall(r"^-- name: (\w+)", path.read_text(encoding="utf-8"), re.MULTILINE)
    ]

    assert names
    assert [name for name in names if f'"{name}"' not in source] == []


def test_every_statement_has_a_comment() -> None:
    """Every SQL statement has a comment that is a sentence."""
    undocumented = [
        block.split("\n", 1)[0]
        for path in PACKAGE.rglob("statements*.sql")
        for block in path.read_text(encoding="utf-8").split("-- name: ")[1:]
        if not re.search(r"^-- (?!row:|remembered until:)[A-Z].*$", block, re.MULTILINE)
    ]

    assert undocumented == []


def test_listed_slow_files_exist() -> None:
    """Every file in the list of slow files exists."""
    assert [name for name in LONG_ONES if not (ROOT / "tests" / name).exists()] == []


def test_no_file_contains_a_local_path() -> None:
    """No tracked file contains a path from a developer's machine."""
    tracked = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=False)
    named = [
        name
        for name in tracked.stdout.splitlines()
        if (ROOT / name).is_file()
        and re.search(
            rb"/wor" + rb"k/(?!tasks/|questions/|reviews/|sign-)|/hom" + rb"e/\w", (ROOT / name).read_bytes()
        )
    ]

    assert named == []


def _without_docstrings(text: str) -> str:
    """Return the source without docstrings and comments, which may mention banned patterns."""
    tree = ast.parse(text)
    for node in ast.walk(tree):
        if isinstance(
            node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef
        ) and ast.get_docstring(node):
            node.body[0] = ast.Pass()
    return ast.unparse(tree)
