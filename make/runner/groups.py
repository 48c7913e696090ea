"""What `make test` and `make test-slow` run. Groups start in the order of their table."""

from __future__ import annotations

import os
from dataclasses import dataclass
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
    backend: str | None = None  # of the conformance suite
    python: str = ".venv/bin/python"
    processes: int = 1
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
    "conventions": under("tests/system/repository", "test_source_rules.py test_docs.py"),
    "repository": ["tests/make", "tests/system/repository"],
    "simulation": ["tests/system/simulation"],
    "queue": ["tests/features/queue"],
    "features": ["tests/features"],
    "commands": under("tests", "cli client mcp service/pages"),
    "service": ["tests/service"],
    "durable": under("tests", "durable worker"),
    "pipelines": under("tests/system", "durable manual production"),
    "releases": ["tests/system/released"],
    "storage": ["tests/storage"],
    "faults": ["tests/features/upkeep", *under("tests/system", "crash model powercut race sizes")],
    "operations": under("tests", "core library system/documents system/operations system/cases"),
    "frameworks": ["tests/frameworks"],
    "agents": under("tests", "bridge messages wake system/agents"),
    "browser": ["tests/service/browser"],
    "other": ["tests"],
    "swarm": under("tests", "swarm system/forges"),
}


def part(name: str, *, markers: str = "not slow", processes: int = 1) -> Tests:
    """Return the group for one of `PARTS`, without the other parts that are inside it."""
    paths = PARTS[name]
    inner = [path for other in PARTS if other != name for path in PARTS[other] if is_within(path, paths)]
    return Tests(name, paths, markers, tuple(f"--ignore={path}" for path in inner), processes=processes)


def conformance(backend: str, files: str = "", *, keywords: str = "", on_disk: bool = False) -> Tests:
    """Return the group that runs the conformance suite, or some of it, on a backend."""
    paths = under("conformance", files) or ["conformance"]
    return Tests(f"conformance-{backend}", paths, options=("-k", keywords), backend=backend, on_disk=on_disk)


def newest_python(paths: list[str], *options: str) -> Tests:
    """Return the group that runs tests on the newest supported Python."""
    return Tests("newest-python", paths, "not external", options, python=".venv/newest/bin/python")


# The largest workloads of the conformance suite.
LARGE = (
    "concurrent_claims_lease_each_task_once or after_mixed_outcomes or several_queues_are_served_by_weight"
)
POOLED = "test_st01_compare_and_set.py test_t05_fencing.py test_t27_unique_tasks.py test_t28_schedules.py"
# Replay reads bytecode, frames and asyncio's internals, which change in every version of Python.
REPLAY = under(
    "tests/durable",
    "test_concurrency.py test_control_flow.py test_missed_calls.py test_replay.py test_self_check.py "
    "test_similar_calls.py test_step_changes.py test_unwinding.py",
)
# The environment of the newest Python lacks the OpenAI Agents SDK.
NEEDS_AGENTS_SDK = "tests/durable/test_concurrency.py::test_the_agents_sdk_awaits_only_its_own_branches"

LINT = Check("lint", "make lint")

# The checks that fail most often come first, then the long groups, then the short ones.
# The last group is the largest and has several processes, so that every core is busy until the end.
TEST: list[Group] = [
    LINT,
    part("conventions"),
    part("simulation"),
    part("other"),
    part("repository"),
    part("pipelines"),
    part("durable"),
    part("features"),
    part("faults"),
    part("commands"),
    part("service"),
    part("agents"),
    part("releases"),
    part("storage"),
    part("queue"),
    part("operations"),
    part("frameworks", markers=""),
    part("browser"),
    conformance("store", on_disk=True),
    conformance("http", keywords=f"not ({LARGE})"),
    conformance("postgres", keywords=f"not ({LARGE})"),
    conformance("asgi", "service"),
    conformance("pgbouncer", POOLED),
    conformance("edge", "service/test_t11_mcp.py service/test_t22_pages.py test_st03_objects.py"),
    conformance("d1", "test_t05_fencing.py test_t08_split.py"),
    newest_python(REPLAY, f"--deselect={NEEDS_AGENTS_SDK}"),
    Check("macos-types", "make macos-types"),
    Check("wheels", "make wheels"),
    part("swarm", processes=PROCESSES),
]

TEST_SLOW: list[Group] = [
    conformance("pgbouncer"),
    conformance("asgi"),
    conformance("http", keywords=LARGE),
    conformance("postgres", keywords=LARGE),
    newest_python(["tests/system/durable/differential"]),
    Tests("slow", ["tests"], "slow", ("--ignore=tests/frameworks",), processes=PROCESSES),
]
