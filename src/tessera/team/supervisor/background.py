"""The supervisor that runs agents in the background, for the tasks that leads delegate.

A *lead* is the agent in the user's terminal. It starts this process, which exits once the leads' tasks have
ended. Unlike `tessera up`, it takes no other tasks, serves no web UI, and runs a worker only while that has
tasks. A *lander* is a merge worker, and the *consent* is the settings that the user has agreed to.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from tessera.changes.assignments import Delivery
from tessera.changes.change import Phase
from tessera.changes.models import StoredChange
from tessera.core.errors import Forbidden, InvalidRequest, ScopeDenied
from tessera.core.limits import SECOND_US
from tessera.core.locations import checkout_update
from tessera.core.names import TEAM_QUEUE
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.system.child_process import SupervisedProcess
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.core.timestamps import instant_us
from tessera.library import Tessera
from tessera.repository import blockers
from tessera.repository.blockers import Blocked
from tessera.repository.config import Agents
from tessera.repository.git import checkout_recovery
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.clone import content_of
from tessera.repository.git.repository import Repository
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.setup import agreed_settings
from tessera.team.started.records import Records
from tessera.team.supervisor import locks, validation
from tessera.team.supervisor.lead_tasks import LeadTasks, only_for_lead_tasks
from tessera.team.supervisor.processes import Signals, stop_all
from tessera.team.supervisor.supervisor import Ending, Supervisor

CLAIM_POLL_SECONDS: Final = 0.5  # between an idle agent's claims
IDLE_SECONDS: Final = 30  # in which a follow-up finds its worker still running
REST_SECONDS: Final = 5  # between two reads of the tasks, while no worker runs and no count changes
REAP_SECONDS: Final = 30  # without a worker, no claim applies the tasks' timeouts
BROKEN_SECONDS: Final = 60  # until a worker that could not run is tried again
# A blocked task is retried after a fraction of the time for which it has been blocked, within these bounds.
RETRY_SECONDS_MIN: Final = 30
RETRY_SECONDS_MAX: Final = 600
_NANOSECONDS_PER_US: Final = 1_000


class BackgroundSupervisor(Supervisor):
    """Runs each worker while it has tasks and for a while afterwards, with the settings of the consent."""

    _TEMPORARY_ERRORS = (*Supervisor._TEMPORARY_ERRORS, OSError)
    _lead_tasks: LeadTasks

    def __init__(
        self,
        records: Records,
        store: Tessera,
        env: Mapping[str, str],
        say: Callable[[str], object],
        runtime: Runtime,
    ) -> None:
        """Prepare the run. Raise `InvalidRequest` without the user's consent."""
        consent, self._agreed_settings, _ = agreed_settings.approved(records)
        settings = only_for_lead_tasks(self._agreed_settings)
        repository = Repository(Path(consent.root), runtime, settings.landing, say, settings.forge)
        lead_tasks = LeadTasks(records, consent, runtime, is_on_demand=True)
        super().__init__(settings, repository, store, env, say, lead_tasks)
        self._records = records
        agents, self._landers = self._plan_workers()
        self._agents = [replace(spec, poll_seconds=CLAIM_POLL_SECONDS) for spec in agents if spec.addresses]
        self._broken: dict[str, tuple[str, int]] = {}  # by worker: the reason, and when to try again
        self._busy_at_us: dict[str, int] = {}  # by worker
        self._unfinished_at_us = runtime.elapsed_us()
        self._read_at_us = self._reap_at_us = 0
        self._counts: object = None  # when the tasks were last read
        self._last_error = ""
        self._head = content_of(repository.checkout.git_dir / "HEAD")
        # An earlier supervisor may have been killed, or the repository may have moved from under its workers.
        holders = {
            found.task.worker for found in lead_tasks.unfinished(store) if found.task.state == "leased"
        }
        self._clean_up(lambda worker: worker in holders or self._is_own_worker(worker))

    def run(self, signals: Signals) -> bool:
        """Run the agents until they are idle or the settings change. Return True if another run is needed."""
        try:
            ending = self.supervise(signals)
        finally:
            with suppress(*self._TEMPORARY_ERRORS):
                self._clean_up_after_all()
                self._repository.branches.collect_garbage()
        if ending in (Ending.REPLACED, Ending.FINISHED):
            return False
        if ending is Ending.NEW_SETTINGS:
            return not signals.finish
        self._records.forget_supervisor()  # first, so that a lead that adds a task from now on starts another
        return not signals.any_arrived() and self._has_unfinished_work()

    def _step(self) -> Ending | None:
        if self._runtime.elapsed_us() - self._unfinished_at_us >= IDLE_SECONDS * SECOND_US:
            return Ending.NO_WORK
        if locks.is_held(locks.up_lock(self._repository.root)):
            return Ending.REPLACED
        if self._has_finished():
            return Ending.FINISHED
        self._clean_up_exited()
        now_us = self._runtime.elapsed_us()
        if self._processes or now_us >= self._read_at_us or self._store.counts().queues != self._counts:
            _, settings, notice = agreed_settings.approved(self._records)
            if settings != self._agreed_settings:
                return Ending.NEW_SETTINGS
            self._lead_tasks.publish(notice=notice)
            self._counts = self._store.counts().queues
            self._read_at_us = now_us + REST_SECONDS * SECOND_US
            self._maintain(now_us)
            self._adjust_workers(now_us)
        self._last_error = ""
        return None

    def _report_error(self, error: Exception) -> None:
        message = f"The supervisor cannot work, and keeps trying: {redact(str(error))}"
        if message != self._last_error:
            self._say(message)
        self._last_error = message
        self._read_at_us = 0
        self._lead_tasks.publish(trouble=message)

    def _clean_up_exited(self) -> None:
        exited = self._newly_exited()
        for name, process in exited.items():
            if process.code == 1:
                self._mark_broken(name, f"A worker has exited with an error, which is in {self._records.log}")
        if exited:
            self._clean_up(lambda worker: worker in exited)

    def _maintain(self, now_us: int) -> None:
        """Do what running workers would: apply timeouts, and repair the checkout."""
        if now_us >= self._reap_at_us:
            self._reap_at_us = now_us + REAP_SECONDS * SECOND_US
            with suppress(Forbidden, ScopeDenied):  # a service does this automatically
                self._store.reap()
            if self._is_checkout_incomplete():  # its landing may have been cancelled
                with suppress(Blocked):  # the journal has the reason
                    checkout_recovery.recover(self._repository.checkout, self._runtime)

    def _adjust_workers(self, now_us: int) -> None:
        """Start the workers that have tasks, and stop those that have had none for a while."""
        store = self._store
        broken = {name: reason for name, (reason, _) in self._broken.items()}
        self._broken = {
            name: (reason, retry_us) for name, (reason, retry_us) in self._broken.items() if retry_us > now_us
        }
        available = self._lead_tasks.report(store, broken)
        changes = self._lead_tasks.unfinished(store)
        if changes or self._is_checkout_incomplete():
            self._unfinished_at_us = now_us
        self._follow_checkout(changes)
        needed = self._read_demand(changes, available)
        has_changes = any(needed.busy.intersection(lander.addresses) for lander in self._landers)
        for spec in self._landers if self._is_finishing else [*self._landers, *self._agents]:
            process = next((each for each in self._processes if each.name == spec.name), None)
            # A change that is being reviewed or checked may come back, and another often follows it.
            stays = has_changes and process is not None
            if stays or needed.busy.intersection(spec.addresses):
                self._busy_at_us[spec.name] = now_us
            if (needed.busy | needed.briefly).intersection(spec.addresses):
                if spec.name not in self._broken and (process := process or self._add_worker(spec)):
                    process.start_if_due()
            elif process and not self._was_busy(spec.name, now_us):
                self._remove_worker(process)
        is_busy = any(self._was_busy(name, now_us) for name in self._busy_at_us)
        self._lead_tasks.publish(is_resting=not is_busy)

    def _follow_checkout(self, changes: Sequence[StoredChange]) -> None:
        """Stop idle workers after a `git switch`. They keep the first branch as the default target."""
        head = content_of(self._repository.checkout.git_dir / "HEAD")
        is_busy = any(
            found.task.state == "leased" or found.change.phase is Phase.LANDING for found in changes
        )
        if head != self._head and not is_busy:
            self._head = head
            for process in [*self._processes]:
                self._remove_worker(process)

    def _read_demand(self, changes: Sequence[StoredChange], available: Container[str]) -> _Demand:
        """Return the demand of the unfinished `changes`. Only `available` recipients can start one."""
        demand = _Demand(set(), set())
        if not changes:
            return demand
        store = self._store
        now_us = self._runtime.now_us()
        is_paused = any(queue.paused for queue in store.queues() if queue.name == TEAM_QUEUE)
        problems = {problem.task_id: problem for problem in blockers.open_questions(store, TEAM_QUEUE)}
        changed_us = _last_git_write_us(self._repository.checkout) if problems else 0
        for found in changes:
            task = found.task
            address = self._lead_tasks.address_of(found)
            can_start = task.state == "ready" and address in available and not is_paused
            if not (can_start or task.state == "leased"):
                continue
            problem = problems.get(task.task_id)
            tried_us = instant_us(task.updated_at)
            if problem is None:
                demand.busy.add(address)
                # Its lander starts while its agent works, so that the finished change need not wait for it.
                demand.busy.update(lander for lander in _landers_of(found) if lander in available)
            elif can_start and tried_us < changed_us <= now_us:
                demand.busy.add(address)
            elif task.state == "leased" or now_us - tried_us >= _retry_delay_us(problem.asked_at, now_us):
                demand.briefly.add(address)
        return demand

    def _add_worker(self, spec: WorkerSpec) -> SupervisedProcess | None:
        """Return a new process for a worker, or None if its agent program is unusable."""
        if problem := spec.agents and self._problem_of(spec.agents):
            self._mark_broken(spec.name, problem)
            return None
        # A worker does not start if it lacks a program whose conversations it may have to continue.
        resumes = tuple(block for block in spec.resumes if not self._problem_of(block))
        process = self._worker_process(replace(spec, resumes=resumes))
        self._processes.append(process)
        return process

    def _remove_worker(self, process: SupervisedProcess) -> None:
        stop_all([process])
        self._processes.remove(process)
        self._clean_up(lambda worker: worker == process.name)

    def _problem_of(self, block: Agents) -> str:
        try:
            validation.require_program(block, self._settings, self._say)
        except InvalidRequest as error:
            return error.detail
        return ""

    def _mark_broken(self, name: str, reason: str) -> None:
        self._say(reason)
        self._read_at_us = 0
        self._broken[name] = reason, self._runtime.elapsed_us() + BROKEN_SECONDS * SECOND_US

    def _was_busy(self, name: str, now_us: int) -> bool:
        return name in self._busy_at_us and now_us - self._busy_at_us[name] < IDLE_SECONDS * SECOND_US

    def _has_unfinished_work(self) -> bool:
        """Return True if a task of this repository, or an update of its checkout, is unfinished."""
        return self._is_checkout_incomplete() or bool(self._lead_tasks.unfinished(self._store))

    def _is_checkout_incomplete(self) -> bool:
        return bool(checkout_update.incomplete(self._records.repository.state))


class _Demand(NamedTuple):
    """The recipients whose workers are needed."""

    busy: set[str]  # a worker stays for a while afterwards
    briefly: set[str]  # only to retry a blocked task


def _landers_of(found: StoredChange) -> list[str]:
    """Return the address of a change's merge worker, if it needs one."""
    assignment = found.change.assignment
    lands = assignment.delivery in (Delivery.MERGE, Delivery.FILES)
    return [assignment.merge.lander or DEFAULT_LANDER] if lands else []


def _retry_delay_us(blocked_at: str, now_us: int) -> float:
    seconds = blockers.BACKOFF_SHARE * (now_us - instant_us(blocked_at)) / SECOND_US
    return min(max(seconds, RETRY_SECONDS_MIN), RETRY_SECONDS_MAX) * SECOND_US


def _last_git_write_us(checkout: Checkout) -> int:
    """Return when the user last ran a git command that writes, as its lock files change these directories."""
    common = checkout.common_dir
    directories: list[Path] = [checkout.root, common, common / "refs/heads", *common.glob("worktrees/*")]
    times = [0]
    for directory in directories:
        with suppress(OSError):
            times.append(directory.stat().st_mtime_ns // _NANOSECONDS_PER_US)
    return max(times)
