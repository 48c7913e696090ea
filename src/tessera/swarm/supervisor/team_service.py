"""Serve the queue of the tasks for which leads start agents, and report why none starts.

One process at a time does so: the supervisor that was started on demand, or the user's `tessera up`.
"""

from __future__ import annotations

import signal
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tessera.core.errors import Forbidden, NotFound
from tessera.core.locations import repository_store
from tessera.core.runtime import Runtime
from tessera.core.system.file_lock import locked
from tessera.core.task_addresses import recipient_of
from tessera.core.times.timestamps import rfc3339
from tessera.features.triage.models import FoundTask
from tessera.features.user_tasks.names import LIMITS_QUEUE, TEAM_QUEUE
from tessera.library import Tessera
from tessera.library.user_tasks.rounds import UNFINISHED
from tessera.mcp.delegation import ask_user
from tessera.swarm import blockers
from tessera.swarm.config import Swarm
from tessera.swarm.git.clone import SNAPSHOT_REFS
from tessera.swarm.git.repository import Repository
from tessera.swarm.lifecycle import tasks as landing_tasks
from tessera.swarm.lifecycle.listing import find_all
from tessera.swarm.lifecycle.other_clones import worker_name
from tessera.swarm.runners.agent_limits import account_pauses
from tessera.swarm.runners.agent_limits.approvals import Approvals
from tessera.swarm.runners.launching.choices import choices_of
from tessera.swarm.spec import WorkerSpec
from tessera.swarm.supervisor import consent as consents
from tessera.swarm.supervisor import processes
from tessera.swarm.supervisor.queues import define_queues
from tessera.team.started.records import ANY, Consent, Records, Supervisor
from tessera.wake.reporting.presence import store_id, this_process

RETRY_SECONDS: Final = 3  # after a first failure, such as a killed agent; a person is waiting for the result


class TeamService:
    """Gives workers the team's queue, and tells the leads about them."""

    def __init__(self, records: Records, consent: Consent, runtime: Runtime, *, is_on_demand: bool) -> None:
        self._records = records
        self._consent = consent
        self._runtime = runtime
        self._report = Supervisor(this_process(), is_on_demand)
        self._specs: list[WorkerSpec] = []

    def join(self, store: Tessera, swarm: Swarm, specs: Sequence[WorkerSpec]) -> list[WorkerSpec]:
        """Return the settings of a swarm's agent workers, so that they also take the team's tasks."""
        define_queue(store)
        budgets = consents.with_budget(swarm).budgets
        # This withdraws the question about a budget that has been raised, for which no worker would start.
        Approvals(store, TEAM_QUEUE, lambda _: None, self._runtime).may_spend(TEAM_QUEUE, budgets[TEAM_QUEUE])
        root = Path(self._consent.root)
        block_names = {worker_name(name, root): name for name in swarm.named_blocks}
        joined = []
        for spec in specs:
            assert spec.agents is not None
            names = (block_names.get(spec.name, ""), spec.agents.executable, ANY)
            member = replace(
                spec,
                queues=tuple(dict.fromkeys((*spec.queues, TEAM_QUEUE))),
                addresses=tuple(map(self._consent.address, names)),
                budgets=spec.budgets | budgets,
            )
            joined.append(member if spec.agents.is_startable else spec)
        self._specs = [spec for spec in joined if spec.addresses]
        return joined

    def report(self, store: Tessera, broken: Mapping[str, str]) -> set[str]:
        """Tell the leads why agents do not start. Return the addresses whose tasks need no person to start.

        `broken` has the reason for each worker that cannot run.
        """
        held = {**self._unanswered(store), **broken}
        pauses = self._pauses(store)
        reasons: dict[str, list[str]] = {}
        for spec in self._specs:
            for address in spec.addresses:
                reasons.setdefault(address, []).append(held.get(spec.name) or pauses.get(spec.name, ""))
        obstacles = {address: each[0] if all(each) else "" for address, each in reasons.items()}
        self._report = replace(self._report, obstacles=obstacles)
        if self._records.supervisor() != self._report:
            with suppress(OSError):  # a full disk must not stop the agents
                self._records.save(self._report)
        return {address for spec in self._specs if spec.name not in held for address in spec.addresses}

    def has_work(self, store: Tessera) -> bool:
        """Return True if a task of this repository is running, or can start without a person or a pause."""
        served = {address for address, obstacle in (self._report.obstacles or {}).items() if not obstacle}
        blocked = {asked.task_id for asked in blockers.open_questions(store, TEAM_QUEUE)}
        tasks = (task for task in self._tasks(store, "ready", "leased") if task.task_id not in blocked)
        return any(task.state == "leased" or recipient_of(task.labels) in served for task in tasks)

    def release_snapshots(self, store: Tessera, repository: Repository) -> None:
        """Let git collect the snapshots, unless a task is unfinished. Retries work for two more weeks."""
        git = repository.clone.git
        if (refs := git.refs(SNAPSHOT_REFS)) and not any(self._tasks(store, *UNFINISHED)):
            git.run("update-ref", "--stdin", stdin="".join(f"delete {ref}\n" for ref in refs).encode())

    def _tasks(self, store: Tessera, *states: str) -> Iterator[FoundTask]:
        """Return this repository's tasks in these states. Others may share the queue."""
        tasks = (task for state in states for task in find_all(store, TEAM_QUEUE, state=state))
        return (
            task for task in tasks if (recipient_of(task.labels) or "").endswith(f"@{self._consent.team}")
        )

    def _unanswered(self, store: Tessera) -> dict[str, str]:
        """Describe the questions about the budget and about repeated failures, by the worker that waits."""
        found = {}
        with suppress(Forbidden, NotFound):
            for asked in blockers.all_open_questions(store, LIMITS_QUEUE):
                for spec in self._specs:
                    is_own = (asked.purpose, asked.asked_by) == ("failures", spec.name)
                    if is_own or asked.subject.get("queue") == TEAM_QUEUE:
                        found[spec.name] = f"{asked.question} {ask_user(asked.question_id)}"
        return found

    def _pauses(self, store: Tessera) -> dict[str, str]:
        """Describe the usage limits and outages, by the worker that has no other account."""
        found = {}
        with suppress(Forbidden, NotFound):
            pauses = account_pauses(store)
            for spec in self._specs:
                assert spec.agents is not None
                end_us, reason = min(pauses.get(each.account, (0, "")) for each in choices_of(spec.agents))
                if end_us > self._runtime.now_us():
                    found[spec.name] = (
                        f"{spec.agents.executable} is paused until {rfc3339(end_us)[:16]} UTC, and then"
                        f" continues by itself. To get a result sooner, use another program. {reason}"
                    )
        return found


def define_queue(store: Tessera) -> None:
    """Create the team's queue and its merge queue, unless they exist."""
    define_queues(store, [TEAM_QUEUE], backoff_base_seconds=RETRY_SECONDS)
    define_queues(store, [landing_tasks.queue_for(TEAM_QUEUE)])


@contextmanager
def taken_over(root: Path, store_url: str, runtime: Runtime) -> Iterator[TeamService | None]:
    """Context manager in which `tessera up` takes the place of the supervisor that leads start.

    It yields None unless `tessera team` has set up this checkout with this store.
    """
    repository = repository_store.repository_of(root)
    records = Records(repository) if repository else None
    consent = records and records.consent()
    if not (records and consent) or consent.root != str(root):
        yield None
        return
    _end_on_demand(records, signal.SIGTERM)  # it would mistake this swarm's workers for its own
    if store_id(store_url) != store_id(repository_store.recorded(records.repository) or ""):
        yield None
        return
    with locked(records.lock):
        records.stopped.unlink(missing_ok=True)
        records.save(Supervisor(this_process(), is_on_demand=False))
        yield TeamService(records, consent, runtime, is_on_demand=False)


def stop(directory: Path, number: signal.Signals) -> bool:
    """Stop the agents that leads have started in a repository, until the user allows them again.

    Return False if none were running.
    """
    repository = repository_store.repository_of(directory)
    if repository is None or not (records := Records(repository)).consent():
        return False
    records.stopped.touch()  # a starting supervisor writes its report first, and then looks for this file
    return _end_on_demand(records, number)


def _end_on_demand(records: Records, number: signal.Signals) -> bool:
    running = records.running()  # two leads that start a supervisor together may have deleted its report
    is_on_demand = running.is_on_demand if running else processes.is_held(records.lock)
    return is_on_demand and processes.end(records.lock, number)
