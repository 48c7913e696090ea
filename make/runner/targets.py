"""The groups that each make target runs. They start in the order of their list."""

from __future__ import annotations

from dataclasses import replace

from make.runner.groups import PROCESSES, Check, Group, Tests, conformance, newest_python, part, under

# The largest workloads of the conformance suite.
LARGE = (
    "concurrent_claims_lease_each_task_once or after_mixed_outcomes or several_queues_are_served_by_weight"
)
POOLED = "test_st01_compare_and_set.py test_t05_fencing.py test_t27_unique_tasks.py test_t28_schedules.py"
# Replay reads bytecode, frames, annotations and asyncio's internals, which change in every version of Python.
REPLAY = under(
    "tests/durable",
    "test_concurrency.py test_control_flow.py test_deferred_annotations.py test_missed_calls.py "
    "test_replay.py test_self_check.py test_similar_calls.py test_step_changes.py test_unwinding.py",
)

LINT = Check("lint", "make lint")
CONFORMANCE = conformance("store", on_disk=True)

# `make test-JOB` runs these groups, with only the tools of `make tools-JOB`.
# The last group is the largest and has several processes, so that every core is busy until the end.
JOBS: dict[str, list[Group]] = {
    "packaging": [
        part("conventions"),
        part("project"),
        part("pages"),
        part("other"),
        Check("macos-types", "make macos-types"),
        Check("wheels", "make wheels"),
        Check("workflows", "make workflows"),
    ],
    "durable": [
        part("simulation"),
        part("pipelines"),
        part("durable"),
        part("manual"),
        part("releases"),
        part("frameworks", markers=""),
        newest_python(REPLAY),
    ],
    "store": [
        part("data"),
        part("faults"),
        part("storage"),
        part("queue"),
        part("operations"),
        conformance("postgres", keywords=f"not ({LARGE})"),
        conformance("pgbouncer", POOLED),
        conformance("d1", "test_t05_fencing.py test_t08_split.py"),
    ],
    "service": [
        part("commands"),
        part("service"),
        part("browser"),
        conformance("http", keywords=f"not ({LARGE})"),
        conformance("asgi", "service"),
        conformance("edge", "service/test_t11_mcp.py service/test_t22_pages.py test_st03_objects.py"),
    ],
    "agents": [part("agents"), part("wakes")],
    "team": [part("team", processes=PROCESSES)],
}
JOB_GROUPS = [group for groups in JOBS.values() for group in groups]

# The parts that have tests in the first tier, with the longest first.
FIRST_TIER = [
    "durable",
    "data",
    "commands",
    "service",
    "wakes",
    "team",
    "faults",
    "simulation",
    "queue",
    "operations",
    "pipelines",
    "storage",
    "conventions",
    "project",
    "releases",
    "other",
]

SLOW: list[Group] = [
    conformance("pgbouncer"),
    conformance("asgi"),
    conformance("http", keywords=LARGE),
    conformance("postgres", keywords=LARGE),
    newest_python(["tests/system/durable/differential"]),
    Tests("slow", ["tests"], "slow", ignored=["tests/frameworks"], processes=PROCESSES),
]


def without_first_tier(group: Group) -> Group:
    """Return what remains of a job's group after `make test`."""
    if isinstance(group, Tests) and group.name in FIRST_TIER:
        return replace(group, tier="rest")
    return group


TARGETS: dict[str, list[Group]] = {
    "test": [LINT, CONFORMANCE, *(replace(part(name), tier="first") for name in FIRST_TIER)],
    "test-rest": [without_first_tier(group) for group in JOB_GROUPS],
    "test-all": [LINT, CONFORMANCE, *JOB_GROUPS],
    "test-slow": SLOW,
    **{f"test-{job}": groups for job, groups in JOBS.items()},
}

LEFT_OUT = f"""
Left out: costly tests, and those that need PostgreSQL, D1, Node, tmux, a
browser, a sandbox, model SDKs or agent programs. To run them too:
  make test-all
  make test-JOB    one of {", ".join(sorted(JOBS))}"""
