"""Source conventions that no linter checks: banned calls, unused SQL statements, missing docstrings."""

from __future__ import annotations

import ast
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import tessera

ROOT = Path(__file__).parents[3]
PACKAGE = Path(tessera.__file__).parent
EXECUTION = PACKAGE / "durable/running/execution.py"
MUTATOR = re.compile(
    r"add|append|clear|discard|extend|insert|pop\w*|remove|reverse|setdefault|sort|\w*update"
)

# Banned patterns, and the files that are exempt from each.
BANNED = {
    # Only entry points choose a clock: commands, a process's set-up, and the defaults of the public API.
    r"\breal_runtime\b": (
        "tessera/cli/",
        "team/supervisor/lead_requests.py",
        "team/supervisor/verification_process.py",
        "team/supervisor/worker_process.py",
        "worker/monitoring.py",
        "core/runtime.py",
        "tessera/opening.py",
        "server/entry_points.py",
        "client/asynchronous.py",
        "client/synchronous.py",
        "messages/mail.py",
        "worker/worker.py",
        "testing/loop_thread.py",
        "testing/postgres.py",
    ),
    r"^\s*(import|from) (time|random|secrets|uuid|datetime)\b": (
        "core/runtime.py",
        "cli/monitoring/commands.py",
        "timestamps.py",
        "alerts/rules_file.py",
        "schedules/slots.py",
        "core/cron_syntax.py",
        "core/account_errors.py",
        "core/time_parsing.py",
        "pages/questions/form_answers.py",
        "stored/custom.py",
        "arguments/describe.py",
        "arguments/restore.py",
        "validation/values.py",
        "inputs/changed_texts.py",
        "inputs/display.py",
        "inputs/traits.py",
        "observers/sitecustomize.py",  # runs in the user's Python, without Tessera
        "runners/wrappers.py",  # names its files as the observers do
    ),
    r"^\s*import apsw": (
        "connection.py",
        "writer.py",
        "wake/storage/store.py",
        "readers.py",
        "migrate.py",
        "sqlite/wal.py",
        "forks.py",
        "backup_copy.py",
        "probe.py",
        "lasting_locks.py",
        "disk_checks.py",
        "transfer_tables.py",
        "sqlite/transfer.py",
        "sqlite/purge.py",
    ),
    r"\b(?i:select|update|delete|insert) .*\b(from|set|into)\b": (
        "connection.py",
        "writer.py",
        "wake/storage/store.py",
        "migrate.py",
        "storage/old_markers.py",
        "postgres/prepared.py",
        "application_inbox.py",
        "transfer.py",
        "transfer_tables.py",
        "storage/dialects.py",
        "durable/transactions/postgres.py",
        "d1/reads.py",
        "d1/statements.py",
        "sqlite/purge.py",
        "testing/postgres.py",
    ),
}


def test_every_module_follows_the_rules() -> None:
    """No module has direct clock access, inline SQL, a suppressed type error or a missing docstring."""
    violations = [
        f"{path.relative_to(PACKAGE)}: {violation}"
        for path in sorted(PACKAGE.rglob("*.py"))
        for violation in _violations(
            f"/tessera/{path.relative_to(PACKAGE)}", path.read_text(encoding="utf-8")
        )
    ]

    assert violations == []


@pytest.mark.parametrize(
    "line",
    [
        "import time",
        "real_runtime().sleep(1)",
        "sql = 'select 1 from tasks'",
        "def public(): pass",
        "a, b = 1, f()",
    ],
)
def test_a_violation_is_found(line: str) -> None:
    docstring = '"""A docstring may mention real_runtime(), and select words from SQL."""'

    assert list(_violations("/team/new.py", docstring)) == []
    assert len(list(_violations("/team/new.py", f"{docstring}\n{line}"))) == 1


@pytest.mark.costly
def test_only_its_own_module_changes_an_execution() -> None:
    """Other modules call a method of `Execution`, so that every change to a run's state is in one file."""
    violations = [
        f"{path.relative_to(PACKAGE)}: {change}"
        for package in ("durable", "testing")
        for path in sorted((PACKAGE / package).rglob("*.py"))
        if path != EXECUTION
        for change in _changes_to_execution(path.read_text(encoding="utf-8"))
    ]

    assert violations == []


@pytest.mark.parametrize(
    ("line", "is_change"),
    [
        ("execution.is_over = True", True),
        ("self._execution.postponed |= bits", True),
        ("old, execution.error = execution.error, None", True),
        ("del calls.execution.running[call]", True),
        ("execution.begun.discard(call)", True),
        ("tasks = execution.running.values()", False),
        ("execution.history.append(event)", False),
    ],
)
def test_a_change_to_an_execution_is_found(line: str, is_change: bool) -> None:
    assert any(_changes_to_execution(line)) == is_change


def test_every_statement_is_used() -> None:
    """Every SQL statement is used by a feature. An operation or field of the same name does not count."""
    interfaces = {"api", "cli", "client", "mcp", "models.py", "server"}
    source = "".join(
        path.read_text(encoding="utf-8")
        for path in PACKAGE.rglob("*.py")
        if path.relative_to(PACKAGE).parts[0] not in interfaces and path.name != "names.py"
    )
    names = [
        name
        for path in PACKAGE.rglob("statements*.sql")
        if path.parent.name != "tables"  # generated for the tables that declare a need for them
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


def test_no_file_contains_a_local_path() -> None:
    """No tracked file contains a path from a developer's machine."""
    tracked = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=False)
    # Only these directories, because a checkout may be at a path that the deployment files also use.
    local_path = re.compile(re.escape(bytes(ROOT)) + rb"/(?:src/tessera|tests/system)/|/hom[e]/(?!you\b)\w")
    named = [
        name
        for name in tracked.stdout.splitlines()
        if (ROOT / name).is_file() and local_path.search((ROOT / name).read_bytes())
    ]

    assert named == []


def _violations(path: str, text: str) -> Iterator[str]:
    tree = ast.parse(text)
    for node in [tree, *(each for each in tree.body if isinstance(each, ast.FunctionDef | ast.ClassDef))]:
        if not (name := getattr(node, "name", "the module")).startswith("_") and not ast.get_docstring(node):
            yield f"{name} has no docstring"
    if re.search(r"# *type: *ignore", text):
        yield "a type error is suppressed"
    for node in filter(_packs_assignments, ast.walk(tree)):
        yield f"line {node.lineno} makes several assignments: write one per statement"
    for pattern, allowed in BANNED.items():
        # Search the text first, because removing the docstrings is slow. A string can span lines there.
        is_suspect = not any(f"/{name}" in path for name in allowed) and re.search(pattern, text, re.M | re.S)
        if is_suspect and re.search(pattern, _without_docstrings(tree), re.M):
            yield f"{pattern} is banned"


def _changes_to_execution(text: str) -> Iterator[str]:
    """Yield the expressions that assign a field of an `execution`, or change one of its collections."""
    if "execution." not in text:
        return
    for node in ast.walk(ast.parse(text)):
        match node:
            case ast.Attribute(owner, _, ast.Store() | ast.Del()):
                pass
            case ast.Subscript(ast.Attribute(owner), _, ast.Store() | ast.Del()):
                pass
            case ast.Attribute(ast.Attribute(owner, field), method) if MUTATOR.fullmatch(method):
                if field in ("history", "journal"):  # objects with methods of their own
                    continue
            case _:
                continue
        if ast.unparse(owner).endswith("execution"):
            yield ast.unparse(node)


def _packs_assignments(node: ast.AST) -> bool:
    """Return True for `a, b = x, y`. An exchange, such as `taken, pending = pending, []`, is one action."""
    match node:
        case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)) if len(targets) == len(values):
            exchanged = set(map(ast.unparse, targets)) & set(map(ast.unparse, values))
            return len(targets) > 2 or not exchanged
    return False


def _without_docstrings(tree: ast.Module) -> str:
    """Return the source without docstrings and comments, which may mention banned patterns."""
    for node in ast.walk(tree):
        if isinstance(
            node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef
        ) and ast.get_docstring(node):
            node.body[0] = ast.Pass()
    return ast.unparse(tree)
