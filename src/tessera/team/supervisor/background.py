"""The supervisor that a lead starts in the background. It runs a worker only while that has tasks.

Unlike `tessera up`, this takes no other tasks and serves no web UI.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from tessera.changes.calls import call_in
from tessera.changes.names import TEAM_LANDINGS, TEAM_QUEUE, TEAM_QUEUES
from tessera.changes.rounds import UNFINISHED
from tessera.core.credentials.redaction import redact
from tessera.core.errors import Forbidden, InvalidRequest, RateLimited, ScopeDenied, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.locations import checkout_update
from tessera.core.runtime import Runtime
from tessera.core.system.supervised_process import SupervisedProcess
from tessera.core.task_addresses import recipient_of
from tessera.core.times.timestamps import instant_us
from tessera.landing.dependencies.blocked import Monitor
from tessera.landing.lifecycle import other_clones
from tessera.library import Tessera
from tessera.monitoring.triage.models import FoundTask
from tessera.repository import blockers
from tessera.repository.blockers import Blocked
from tessera.repository.config import Agents
from tessera.repository.git import checkout_recovery
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.worker_spec import WorkerSpec
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.setup import consent as consents
from tessera.team.started.records import Records
from tessera.team.supervisor import cleanup, validation
from tessera.team.supervisor import specs as parts
from tessera.team.supervisor.lead_tasks import LeadTasks, only_for_lead_tasks, unblocked
from tessera.team.supervisor.processes import stop_all, supervised_worker

POLL_SECONDS: Final = 0.5  # of this process, and of an idle agent
IDLE_SECONDS: Final = 30  # in which a follow-up finds its worker still running
REST_SECONDS: Final = 5  # between two looks at the tasks, while no worker runs and no count changes
REAP_SECONDS: Final = 30  # without a worker, no claim applies the tasks' timeouts
BROKEN_SECONDS: Final = 60  # until a worker that could not run is tried again
# A blocked task is retried after a share of the time for which it has been blocked, within these bounds.
RETRY_SECONDS_MIN: Final = 30
RETRY_SECONDS_MAX: Final = 600
CHANGES_READ_MAX: Final = 10
_NANOSECONDS_PER_US: Final = 1_000


class OnDemand:
    """One run under unchanged settings. A worker runs only while it has tasks, and for a while afterwards."""

    def __init__(
        self,
        records: Records,
        store: Tessera,
        env: Mapping[str, str],
        say: Callable[[str], object],
        runtime: Runtime,
    ) -> None:
        """Prepare the run. Raise `InvalidRequest` without the user's consent."""
        consent, settings, _ = consents.approved(records)
        root = Path(consent.root)
        self.settings = settings
        self._records = records
        self._store = store
        self._env = env
        self._say = say
        self._runtime = runtime
        own = only_for_lead_tasks(settings)
        self._repository = Repository(root, runtime, own.landing, say, settings.forge)
        self._workspaces = Workspaces.open(self._repository, settings.workspace, settings.sandbox, say)
        self._service = LeadTasks(records, consent, runtime, is_on_demand=True)
        specs = self._service.join(store, settings, parts.agent_specs(own, root))
        self._specs = [replace(spec, poll_seconds=POLL_SECONDS) for spec in specs if spec.addresses]
        self._lander = self._service.lander(settings)
        self._processes: dict[str, SupervisedProcess] = {}  # by the worker's name
        self._broken: dict[str, tuple[str, int]] = {}  # the reason, and when to try again
        self._monitor = Monitor(store, [TEAM_QUEUE])
        self._busy_at_us: dict[str, int] = {}  # by worker
        self._unfinished_at_us = runtime.elapsed_us()
        self._look_at_us = self._reap_at_us = 0
        self._counts: object = None  # at the last look
        self._trouble = ""
        self._is_finishing = False
        self._service.needs_space_for(self._repository)
        # An earlier supervisor may have been killed, or the repository may have moved from under its workers.
        holders = {task.worker for task in self._service.tasks(store, "leased")}
        self._clean_up(lambda worker: worker in holders or self._is_own(worker))

    @property
    def is_idle(self) -> bool:
        """True if every task has been finished for a while."""
        return self._runtime.elapsed_us() - self._unfinished_at_us >= IDLE_SECONDS * SECOND_US

    @property
    def has_finished(self) -> bool:
        """True if no agent is running, and no change can land."""
        has_agents = any(process.is_running for process in self._agent_workers())
        return not (has_agents or self._service.has_work(self._store, [TEAM_LANDINGS]))

    def finish(self) -> None:
        """Let the running tasks end and land, and start no others."""
        for process in () if self._is_finishing else self._agent_workers():
            process.finish()
        self._is_finishing = True

    def step(self) -> bool:
        """Start the workers that have work, and stop the others. Return False if the settings differ."""
        try:
            self._reap()
            now_us = self._runtime.elapsed_us()
            if self._processes or now_us >= self._look_at_us or self._store.counts().queues != self._counts:
                _, settings, notice = consents.approved(self._records)
                if settings != self.settings:
                    return False
                self._service.publish(notice=notice)
                self._counts = self._store.counts().queues
                self._look_at_us = now_us + REST_SECONDS * SECOND_US
                self._look(now_us)
            self._trouble = ""
        except (Unavailable, RateLimited, GitError, OSError) as error:
            self._note_trouble(f"The supervisor cannot work, and keeps trying: {redact(str(error))}")
        return True

    def has_tasks(self) -> bool:
        """Return True if a task of this repository, or an update of its checkout, is unfinished."""
        return self._is_checkout_incomplete() or any(self._service.tasks(self._store, *UNFINISHED))

    def close(self) -> None:
        """Stop the workers, which return their tasks to the queue, and clean up."""
        stop_all(list(self._processes.values()))
        with suppress(Unavailable, RateLimited, GitError, OSError):
            self._clean_up(self._is_own)
            self._service.release_snapshots(self._store, self._repository)
            self._repository.branches.collect_garbage()

    def _look(self, now_us: int) -> None:
        store = self._store
        if now_us >= self._reap_at_us:
            self._reap_at_us = now_us + REAP_SECONDS * SECOND_US
            with suppress(Forbidden, ScopeDenied):  # a service does it by itself
                store.reap()
            if self._is_checkout_incomplete():  # its landing may have been cancelled
                with suppress(Blocked):  # the journal says why
                    checkout_recovery.recover(self._repository.checkout, self._runtime)
        self._monitor.resume_if_due(self._runtime)
        broken = {name: reason for name, (reason, _) in self._broken.items()}
        self._broken = {name: each for name, each in self._broken.items() if each[1] > now_us}
        available = self._service.report(store, broken)
        tasks = list(self._service.tasks(store, "ready", "leased"))
        if tasks or self.has_tasks():
            self._unfinished_at_us = now_us
        needed = _read_demand(store, tasks, available, self._repository.checkout, self._runtime.now_us())
        for spec in (self._lander,) if self._is_finishing else (self._lander, *self._specs):
            if needed.busy.intersection(spec.addresses):
                self._busy_at_us[spec.name] = now_us
            if (needed.busy | needed.brief).intersection(spec.addresses):
                self._start(spec)
            elif not self._was_busy(spec.name, now_us) and (process := self._processes.get(spec.name)):
                self._retire(process)
        self._service.publish(is_resting=not any(self._was_busy(name, now_us) for name in self._busy_at_us))

    def _is_checkout_incomplete(self) -> bool:
        return bool(checkout_update.incomplete(self._records.repository.state))

    def _was_busy(self, name: str, now_us: int) -> bool:
        return name in self._busy_at_us and now_us - self._busy_at_us[name] < IDLE_SECONDS * SECOND_US

    def _retire(self, process: SupervisedProcess) -> None:
        stop_all([process])
        del self._processes[process.name]
        self._clean_up(process.name.__eq__)

    def _note_trouble(self, trouble: str) -> None:
        if trouble != self._trouble:
            self._say(trouble)
        self._trouble = trouble
        self._look_at_us = 0
        self._service.publish(trouble=trouble)

    def _agent_workers(self) -> list[SupervisedProcess]:
        return [process for name, process in self._processes.items() if name != self._lander.name]

    def _start(self, spec: WorkerSpec) -> None:
        if spec.name in self._broken:
            return
        if spec.name not in self._processes:
            if problem := spec.agents and self._problem_of(spec.agents):
                self._set_aside(spec.name, problem)
                return
            # A worker does not start if it lacks a program whose conversations it may have to continue.
            spec = replace(spec, resumes=tuple(each for each in spec.resumes if not self._problem_of(each)))
            state = self._repository.clone.state
            self._processes[spec.name] = supervised_worker(spec, state, self._env, self._runtime)
        self._processes[spec.name].start_if_due()

    def _problem_of(self, block: Agents) -> str:
        try:
            validation.require_program(block, self.settings, self._say)
        except InvalidRequest as error:
            return error.detail
        return ""

    def _reap(self) -> None:
        exited = {name: each for name, each in self._processes.items() if each.has_exited(self._say)}
        for name, process in exited.items():
            if process.code == 1:
                self._set_aside(name, f"A worker has exited with an error, which is in {self._records.log}")
        if exited:
            self._clean_up(exited.__contains__)

    def _set_aside(self, name: str, reason: str) -> None:
        self._say(reason)
        self._look_at_us = 0
        self._broken[name] = reason, self._runtime.elapsed_us() + BROKEN_SECONDS * SECOND_US

    def _is_own(self, worker: str) -> bool:
        return other_clones.is_own(worker, self._repository.root)

    def _clean_up(self, has_exited: Callable[[str], bool]) -> None:
        cleanup.remove_unused(self._store, self._repository, self._workspaces)
        cleanup.release_leases(self._store, has_exited)


class _Demand(NamedTuple):
    """The recipients whose workers are needed."""

    busy: set[str | None]  # a worker stays for a while afterwards
    brief: set[str | None]  # only to retry a blocked task


def _read_demand(
    store: Tessera, tasks: Sequence[FoundTask], available: Container[str], checkout: Checkout, now_us: int
) -> _Demand:
    """Return the demand of the ready and leased `tasks`. Only the `available` recipients can start one."""
    paused = {queue.name for queue in store.queues() if queue.paused} if tasks else set()
    tasks = [
        task
        for task in tasks
        if task.state == "leased" or (recipient_of(task.labels) in available and task.queue not in paused)
    ]
    runnable = list(unblocked(store, tasks))
    demand = _Demand({recipient_of(task.labels) for task in runnable}, set())
    first = [task for task in runnable if task.queue == TEAM_QUEUE][:CHANGES_READ_MAX]
    # A change's lander starts while its agent works, so that the finished change need not wait for it.
    changes = (call_in(store.task(task.task_id).brief).change for task in first)
    demand.busy.update(change.lander for change in changes if change and change.lander in available)
    problems = {
        asked.task_id: asked for name in TEAM_QUEUES for asked in blockers.open_questions(store, name)
    }
    changed_us = _changed_us(checkout) if problems else 0
    for task in tasks:
        tried_us = instant_us(task.updated_at)
        asked = problems.get(task.task_id)
        if task.state == "leased" or (asked and now_us - tried_us >= _delay_us(asked.asked_at, now_us)):
            demand.brief.add(recipient_of(task.labels))
        if task.state == "ready" and asked and tried_us < changed_us <= now_us:
            demand.busy.add(recipient_of(task.labels))
    return demand


def _delay_us(blocked_at: str, now_us: int) -> float:
    seconds = blockers.BACKOFF_SHARE * (now_us - instant_us(blocked_at)) / SECOND_US
    return min(max(seconds, RETRY_SECONDS_MIN), RETRY_SECONDS_MAX) * SECOND_US


def _changed_us(checkout: Checkout) -> int:
    """Return when the user last ran a git command that writes, as its lock files change these directories."""
    common = checkout.common_dir
    directories: list[Path] = [checkout.root, common, common / "refs/heads", *common.glob("worktrees/*")]
    times = [0]
    for directory in directories:
        with suppress(OSError):
            times.append(directory.stat().st_mtime_ns // _NANOSECONDS_PER_US)
    return max(times)
