"""A group is a check or one run of pytest. `targets.py` lists the groups of each make target."""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from pathlib import PurePath

# Most tests wait for another process, a terminal or a disk, so use more processes than cores.
PROCESSES = int(os.environ.get("TEST_PROCESSES") or min((os.cpu_count() or 1) + 3, 12))


@dataclass(frozen=True)
class Check:
    """A command that passes if it exits with status 0."""

    name: str
    command: str


@dataclass(frozen=True)
class Tests:
    """One run of pytest."""

    name: str
    paths: list[str]
    markers: str = "not slow"
    options: tuple[str, ...] = ()
    ignored: list[str] = field(default_factory=list)
    tier: str | None = None  # "first" or "rest"; by default, both
    backend: str | None = None  # of the conformance suite
    python: str = ".venv/bin/python"
    processes: int = 1
    shard: str | None = None  # such as "2/3"; by default, all tests
    on_disk: bool = False  # temporary files go to the real disk, even if there is a RAM disk


Group = Check | Tests


def under(directory: str, names: str) -> list[str]:
    """Return the paths of the space-separated `names` in a directory."""
    return [f"{directory}/{name}" for name in names.split()]


def is_within(path: str, parents: list[str]) -> bool:
    """Return whether a path is one of `parents`, or inside one."""
    return any(PurePath(path).is_relative_to(parent) for parent in parents)


# The parts of tests/. A file belongs to the part that names it most closely, so "other" has whatever is left.
PARTS = {
    "conventions": under("tests/system/repository", "test_source_rules.py test_docs.py test_layout.py"),
    "project": ["tests/make", "tests/system/repository"],
    "simulation": ["tests/system/simulation"],
    "queue": ["tests/queue"],
    "data": under("tests", "access changes claims data erasure monitoring retention search"),
    "commands": under("tests", "cli client mcp server/pages"),
    "service": ["tests/server"],
    "durable": under("tests", "durable worker"),
    "pipelines": under("tests/system", "durable production"),
    "manual": ["tests/system/manual"],
    "pages": ["tests/system/pages"],
    "releases": ["tests/system/released"],
    "storage": under("tests", "storage system/chaos system/cloudflare system/fleet"),
    "faults": ["tests/maintenance", *under("tests/system", "crash model powercut race sizes")],
    "operations": under("tests", "api core system/documents system/operations"),
    "frameworks": ["tests/frameworks"],
    "agents": ["tests/system/agents"],
    "wakes": under("tests", "messages team/joined team/waking wake system/cases"),
    "browser": ["tests/server/browser"],
    "other": ["tests"],
    "team": under("tests", "landing plans repository team system/forges"),
}


def part(name: str, *, markers: str = "not slow", processes: int = 1) -> Tests:
    """Return the group for one of `PARTS`, without the other parts that are inside it."""
    paths = PARTS[name]
    inner = [path for other in PARTS if other != name for path in PARTS[other] if is_within(path, paths)]
    return Tests(name, paths, markers, ignored=inner, processes=processes)


def conformance(backend: str, files: str = "", *, keywords: str = "", on_disk: bool = False) -> Tests:
    """Return the group that runs the conformance suite, or some of it, on a backend."""
    paths = under("conformance", files) or ["conformance"]
    return Tests(f"conformance-{backend}", paths, options=("-k", keywords), backend=backend, on_disk=on_disk)


def newest_python(paths: list[str]) -> Tests:
    """Return the group that runs tests on the newest supported Python."""
    return Tests("newest-python", paths, "not external", python=".venv/newest/bin/python")
