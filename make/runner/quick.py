"""What `make quick` runs: lint, a fixed set of fast tests, and the tests of whatever has changed."""

from __future__ import annotations

import subprocess
from pathlib import Path

from make.runner.groups import LINT, PARTS, PROCESSES, Group, Tests, conformance, is_within, under

ALWAYS = [
    *under("tests", "core mcp cli/test_front_page.py cli/test_help.py system/test_import_cycles.py"),
    *under("tests/features", "access data handover lineage retention schedules statistics steps transcripts"),
    *under("tests/features", "triage workflows queue/limits/operations queue/waits"),
    *sorted(map(str, Path("tests/features/queue").glob("test_*.py"))),
]
# These need nothing but Python, except for the tests that are marked `external`.
PYTHON_ONLY = [*ALWAYS, *PARTS["conventions"], *under("tests", "durable features make")]
# The tests of the paths that have no directory of the same name in tests/.
TESTED_BY = {
    "conformance": ["conformance"],
    "deploy": ["tests/system/deploy"],
    "docs": PARTS["conventions"],
    "examples": ["tests/system/examples"],
    "generators": PARTS["conventions"],
    "src/tessera/agent_programs": ["tests/wake", "tests/system/agents"],
    "src/tessera/app.py": ["tests/library"],
    "src/tessera/features/inbox": ["tests/durable"],
    "src/tessera/surface.py": ["tests/system/operations"],
    "src/tessera/testing": ["tests/durable"],
    "src/tessera/testing_postgres.py": ["tests/storage"],
}
WITH_TOOLS = "tests-with-tools"  # the name of the group that needs `make test-tools`


def changed_files() -> list[str]:
    """Return the files that are untracked, or have changed since this branch left `main`."""
    current = _git("branch", "--show-current").strip()
    mains = _git("for-each-ref", "--format=%(refname)", "refs/heads/main", "refs/remotes/*/main").split()
    others = [name for name in mains if name != f"refs/heads/{current}"]
    base = _git("merge-base", "HEAD", *(others or ["HEAD"])).strip() or "HEAD"
    tracked = _git("diff", "--name-only", "--no-renames", "-z", base, "--")
    untracked = _git("ls-files", "--others", "--exclude-standard", "-z")
    return sorted((tracked + untracked).split("\0")[:-1])


def tests_of(file: str) -> list[str]:
    """Return the paths of the tests for a changed file. Files that all tests share have none."""
    path = Path(file)
    if path.suffix == ".md" and path.parts[0] != "src":
        return PARTS["conventions"]
    for source, tests in TESTED_BY.items():
        if path.is_relative_to(source):
            return tests
    match path.parts:
        case ["src", "tessera", "features", feature, _, *_]:
            candidates = [Path("tests/features", feature)]
        case ["src", "tessera", package, _, *_] | ["make" as package, *_]:
            candidates = [Path("tests", package)]
        case ["tests", *_] if path.match("test_*.py"):
            return [file] if path.exists() else []
        case ["tests", *_]:
            candidates = list(path.parents[:-2])
        case _:
            candidates = []
    return [str(directory) for directory in candidates if any(directory.rglob("test_*.py"))][:1]


def select(files: list[str]) -> list[Group]:
    """Return the groups for these changed files, and print why each path was selected."""
    causes: dict[str, list[str]] = {}
    for file in files:
        for path in tests_of(file) or [""]:
            causes.setdefault(path, []).append(file)
    unmatched = causes.pop("", [])
    print("Selected lint and the fast tests." + ("" if files else " No file has changed."))
    for path in sorted(causes):
        print(f"Selected {path}, for {_abridged(causes[path])}.")
    if unmatched:
        print(f"No further tests selected for {_abridged(unmatched)}; `make test` runs them all.")
    return _groups({*ALWAYS, *causes})


def _groups(selected: set[str]) -> list[Group]:
    paths = sorted(path for path in selected if not is_within(path, [*(selected - {path}), "conformance"]))
    if all(is_within(path, PYTHON_ONLY) for path in paths):
        print("Tests that need PostgreSQL or Node are left out.")
        tests = Tests("tests", paths, "not slow and not external", processes=2)
    else:
        print("These tests need the programs of `make test-tools`, which installs any that are missing.")
        tests = Tests(WITH_TOOLS, paths, processes=PROCESSES)
    return [LINT, tests, conformance("http")] if "conformance" in selected else [LINT, tests]


def _abridged(files: list[str]) -> str:
    return files[0] if len(files) == 1 else f"{files[0]} and {len(files) - 1} more"


def _git(*arguments: str) -> str:
    """Return git's output. That is empty outside a repository, where git prints the reason."""
    return subprocess.run(["git", *arguments], stdout=subprocess.PIPE, text=True, check=False).stdout
