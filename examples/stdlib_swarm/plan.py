"""Set up the demo: queues, API keys, one task per package, and a report task that depends on them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from examples.stdlib_swarm.package import files_of
from examples.stdlib_swarm.work import WAVE
from tessera.library import Tessera

PACKAGES: Final = (
    "asyncio", "collections", "concurrent", "curses", "dbm", "email", "html", "http", "importlib", "json",
    "logging", "multiprocessing", "re", "sqlite3", "tomllib", "unittest", "urllib", "wsgiref", "xml",
    "xmlrpc", "zoneinfo",
)  # fmt: skip
PACKAGES_MAX: Final = 100  # the maximum number of dependencies per task
REPORT: Final = "report"  # id of the final task; callers may choose their own task ids


@dataclass(frozen=True, slots=True)
class Plan:
    """The packages to analyze, and where to stage an approval and a failure."""

    packages: dict[str, list[str]]
    approval_package: str  # the package whose task is parked for approval
    failing_file: str  # the file whose first attempt fails

    @property
    def tasks(self) -> int:
        """The expected number of tasks: one per package, per file and per wave, plus the report."""
        counts = [len(files) for files in self.packages.values()]
        return sum(1 + count + -(-count // WAVE) for count in counts) + 1


@dataclass(frozen=True, slots=True)
class Keys:
    """The worker's and reviewer's API keys, and the reviewer's key id as it appears in events."""

    worker: str
    reviewer: str
    reviewer_id: str


def plan_for(names: Iterable[str]) -> Plan:
    """Return a plan for the given packages. Raise LookupError if one has no source on this machine."""
    packages = {name: files_of(name) for name in names}
    missing = [name for name, files in packages.items() if not files]
    if missing or not packages:
        raise LookupError(
            f"no source files on this machine for: {', '.join(missing) or 'the standard library'}"
        )
    by_size = sorted(packages, key=lambda name: (-len(packages[name]), name))
    return Plan(packages, approval_package=by_size[0], failing_file=packages[by_size[-1]][-1])


def set_up(owner: Tessera, plan: Plan) -> Keys:
    """Populate a new store with queues, tasks and API keys. Workers add the remaining tasks by splitting."""
    # A lease expires after three missed one-second heartbeats, so the takeover is quick enough to watch.
    owner.define_queue(
        "study",
        heartbeat_seconds=1,
        miss_limit=3,
        lease_seconds=60,
        max_attempts=5,
        backoff_base_seconds=1,
        backoff_cap_seconds=4,
    )
    owner.define_queue("report", heartbeat_seconds=5, lease_seconds=120)
    ids = [
        owner.enqueue(
            queue="study",
            kind="package",
            task_id=f"study-{package}",
            brief={
                "package": package,
                "ask_first": package == plan.approval_package,
                "stumble_on": plan.failing_file if plan.failing_file in files else None,
            },
        )
        for package, files in plan.packages.items()
    ]
    owner.enqueue(queue="report", kind="report", task_id=REPORT, after=ids, brief={"packages": len(ids)})

    # Workers may only run read-only tasks. Resuming a task requires a different key than the one that parked
    # it.
    worker = owner.issue_key(name="workers", queues=["study", "report"], effect_classes=["read"], days=1)
    reviewer = owner.issue_key(name="reviewer", queues=["study"], effect_classes=["read"], days=1)
    return Keys(worker.key, reviewer.key, reviewer.grant.key_id)
