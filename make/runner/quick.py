"""What `make quick` runs: lint, and the groups of `make test` that cover whatever has changed."""

from __future__ import annotations

import subprocess
from pathlib import Path

from make.runner.groups import PARTS, Group, Tests, is_within
from make.runner.targets import LINT, TARGETS

# The tests of the paths that have no directory of the same name in tests/.
TESTED_BY = {
    "conformance": ["conformance"],
    "deploy": ["tests/system/deploy"],
    "docs": PARTS["conventions"],
    "examples": ["tests/system/examples"],
    "generators": PARTS["conventions"],
    "src/tessera/agent_programs": ["tests/wake", "tests/system/agents"],
    "src/tessera/opening.py": ["tests/api"],
    "src/tessera/queue/inbox": ["tests/durable"],
    "src/tessera/library.py": ["tests/api"],
    "src/tessera/api/operations.py": ["tests/system/operations"],
    "src/tessera/testing": ["tests/durable"],
    "src/tessera/testing/postgres.py": ["tests/storage"],
}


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
    print("Selected lint." + ("" if files else " No file has changed."))
    for path in sorted(causes):
        print(f"Selected {path}, for {_abridged(causes[path])}.")
    if unmatched:
        print(f"No further tests selected for {_abridged(unmatched)}; `make test` runs them all.")
    return [LINT, *(group for group in TARGETS["test"] if any(_covers(group, path) for path in causes))]


def _covers(group: Group, path: str) -> bool:
    """Return whether a group has tests in a file or directory."""
    if not isinstance(group, Tests) or is_within(path, group.ignored):
        return False
    return is_within(path, group.paths) or any(is_within(own, [path]) for own in group.paths)


def _abridged(files: list[str]) -> str:
    return files[0] if len(files) == 1 else f"{files[0]} and {len(files) - 1} more"


def _git(*arguments: str) -> str:
    """Return git's output. That is empty outside a repository, where git prints the reason."""
    return subprocess.run(["git", *arguments], stdout=subprocess.PIPE, text=True, check=False).stdout
