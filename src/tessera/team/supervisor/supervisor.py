"""The supervisor of a repository's team: it prepares queues and workers, keeps them running, and cleans up.

One process at a time supervises a repository. It is either the user's `tessera up` (see `up.py`), or the
process that a *lead*, the agent in the user's terminal, starts for the tasks that it delegates (see
`background.py`). The two differ in when a worker runs and when they exit.
"""

from __future__ import annotations

import signal
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from enum import Enum, auto
from pathlib import Path
from typing import Any, ClassVar, Final

from tessera.core.errors import Forbidden, InvalidRequest, RateLimited, ScopeDenied, Unavailable
from tessera.core.locations import repository_store
from tessera.core.names import TEAM_QUEUE
from tessera.core.runtime import Runtime
from tessera.core.system.child_process import SupervisedProcess
from tessera.core.system.file_lock import locked
from tessera.landing.lifecycle import other_clones, team_tasks
from tessera.library import Tessera
from tessera.queue.models import QueueConfig
from tessera.repository.config import TeamConfig
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.worker_spec import WorkerSpec
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.started.records import Records, SupervisorReport
from tessera.team.supervisor import cleanup, locks, specs
from tessera.team.supervisor.lead_tasks import LeadTasks
from tessera.team.supervisor.processes import Signals, stop_all, supervised_worker
from tessera.wake.presence import store_id, this_process

POLL_SECONDS: Final = 0.5  # between two steps of the supervisor
LEASE_SECONDS: Final = 3_600  # the maximum, because an agent is stopped and resumed when its lease ends
HEARTBEAT_SECONDS: Final = 10  # a worker learns from a heartbeat that its task was cancelled
MISS_LIMIT: Final = 10
CRASHES_MAX: Final = 5  # expired leases that their workers did not reclaim
RETRY_SECONDS: Final = 3  # after a first failure, such as a killed agent; a person is waiting for the result


class Ending(Enum):
    """Why a supervisor has stopped its processes."""

    SIGNAL = auto()  # Ctrl-C or `tessera down`
    FINISHED = auto()  # the tasks that were running at `tessera down --finish` have ended and landed
    NO_WORK = auto()
    REPLACED = auto()  # by `tessera up`
    NEW_SETTINGS = auto()


class Supervisor(ABC):
    """Runs a team's processes under one set of settings. A subclass decides in `_step` which of them run."""

    _TEMPORARY_ERRORS: ClassVar[tuple[type[Exception], ...]] = (Unavailable, RateLimited, GitError)

    def __init__(
        self,
        settings: TeamConfig,
        repository: Repository,
        store: Tessera,
        env: Mapping[str, str],
        say: Callable[[str], object],
        lead_tasks: LeadTasks | None,
    ) -> None:
        """Prepare to supervise, without starting a process.

        `env` is the environment of the processes, and must contain `TESSERA_STORE`. With `lead_tasks`, the
        agents also take the tasks that leads delegate.
        """
        self._settings = settings
        self._repository = repository
        self._store = store
        self._env = env
        self._say = say
        self._lead_tasks = lead_tasks
        self._runtime = repository.runtime
        self._workspaces = Workspaces.open(repository, settings.workspace, settings.sandbox, say)
        self._processes: list[SupervisedProcess] = []
        self._agent_names: set[str] = set()
        self._is_finishing = False

    def supervise(self, signals: Signals) -> Ending:
        """Keep the processes running until a signal arrives or `_step` ends the run. Then stop them."""
        try:
            while not signals.stop.is_set():
                if signals.finish and not self._is_finishing:
                    self._finish()
                try:
                    if ending := self._step():
                        return ending
                except self._TEMPORARY_ERRORS as error:
                    self._report_error(error)
                signals.stop.wait(POLL_SECONDS)
        finally:
            self._stop()
        return Ending.SIGNAL

    @abstractmethod
    def _step(self) -> Ending | None:
        """Clean up after the processes that have exited, and start those that are due, or end the run."""

    @abstractmethod
    def _report_error(self, error: Exception) -> None:
        """Report the temporary error that has interrupted a step."""

    def _plan_workers(self) -> tuple[list[WorkerSpec], list[WorkerSpec]]:
        """Return the settings of the agent workers, and of the leads' merge worker if there is one."""
        agents = specs.agent_specs(self._settings, self._repository.root)
        self._agent_names = {spec.name for spec in agents}
        if self._lead_tasks is None:
            return agents, []
        define_lead_queues(self._store)
        agents = self._lead_tasks.assign_to(self._store, self._settings, agents)
        # A full disk in one of these would stall the agents.
        self._lead_tasks.publish(directories=[*map(str, self._repository.clone.areas), tempfile.gettempdir()])
        return agents, [self._lead_tasks.lander_spec(self._settings)]

    def _worker_process(self, spec: WorkerSpec) -> SupervisedProcess:
        return supervised_worker(spec, self._repository.clone.state, self._env, self._runtime)

    def _agent_workers(self) -> list[SupervisedProcess]:
        return [process for process in self._processes if process.name in self._agent_names]

    def _newly_exited(self) -> dict[str, SupervisedProcess]:
        """Return the processes that have exited since the last call, by name, and schedule their restart."""
        return {process.name: process for process in self._processes if process.has_exited(self._say)}

    def _finish(self) -> None:
        """Let the running tasks end and land, and start no others."""
        self._is_finishing = True
        for process in self._agent_workers():
            process.finish()

    def _has_finished(self) -> bool:
        """Return True if `_finish` was called, no agent is running, and no lead's change can land."""
        if not self._is_finishing or any(process.is_running for process in self._agent_workers()):
            return False
        return not (self._lead_tasks and self._lead_tasks.is_landing(self._store))

    def _stop(self) -> None:
        """Stop all processes. Workers return their tasks to the queue."""
        stop_all(self._processes)

    def _clean_up(self, has_exited: Callable[[str], bool]) -> None:
        """Remove what nothing uses, and release the tasks of the workers whose names `has_exited` accepts."""
        cleanup.remove_unused(self._store, self._repository, self._workspaces)
        cleanup.release_leases(self._store, has_exited)

    def _clean_up_after_all(self) -> None:
        """Clean up after all of this checkout's workers. None may be running."""
        self._clean_up(self._is_own_worker)
        if self._lead_tasks:
            self._lead_tasks.release_snapshots(self._store, self._repository)

    def _is_own_worker(self, name: str) -> bool:
        return other_clones.is_own(name, self._repository.root)


def define_lead_queues(store: Tessera) -> None:
    """Create the queue of the leads' tasks, unless it exists."""
    define_team_queues(store, [TEAM_QUEUE], backoff_base_seconds=RETRY_SECONDS)


def define_team_queues(store: Tessera, names: Sequence[str], **settings: Any) -> None:
    """Create the queues of coding agents, each with one for the checks and landings of workflows."""
    define_queues(store, names, coding_agents=True, **settings)
    define_queues(store, map(team_tasks.queue_for, names))


def define_queues(store: Tessera, names: Iterable[str], **settings: Any) -> None:
    """Create the missing queues with leases that suit agents. In all, an expired lease is not a failure."""
    existing = {queue.name: queue for queue in store.queues()}
    for name in names:
        queue = existing.get(name) or _create_queue(store, name, settings)
        with suppress(Forbidden, ScopeDenied):  # not an admin key
            if not queue.max_crashes:
                store.define_queue(name, max_crashes=CRASHES_MAX)
            if settings.get("coding_agents") and not queue.coding_agents:
                store.define_queue(name, coding_agents=True)


def _create_queue(store: Tessera, name: str, settings: dict[str, Any]) -> QueueConfig:
    try:
        return store.define_queue(
            name,
            lease_seconds=LEASE_SECONDS,
            heartbeat_seconds=HEARTBEAT_SECONDS,
            miss_limit=MISS_LIMIT,
            **settings,
        )
    except (Forbidden, ScopeDenied):
        raise InvalidRequest(
            f"cannot find or create the queue {name} with this API key. Run `tessera up` once with"
            " an admin key to create the queue, or use a key that has access to it"
        ) from None


@contextmanager
def taken_over(root: Path, store_url: str, runtime: Runtime) -> Iterator[LeadTasks | None]:
    """Context manager in which `tessera up` takes the place of the background supervisor.

    It yields None unless `tessera team` has set up this checkout with this store.
    """
    repository = repository_store.repository_of(root)
    records = Records(repository) if repository else None
    consent = records and records.consent()
    if not (records and consent) or consent.root != str(root):
        yield None
        return
    # It would mistake the workers of `tessera up` for its own.
    _end_background_supervisor(records, signal.SIGTERM)
    if store_id(store_url) != store_id(repository_store.recorded(records.repository) or ""):
        yield None
        return
    with locked(records.lock):
        records.stopped.unlink(missing_ok=True)
        records.save(SupervisorReport(this_process(), is_on_demand=False))
        yield LeadTasks(records, consent, runtime, is_on_demand=False)


def stop_started_agents(directory: Path, number: signal.Signals) -> bool:
    """Stop the agents that leads have started in a repository, until the user allows them again.

    Return False if none were running.
    """
    repository = repository_store.repository_of(directory)
    if repository is None or not (records := Records(repository)).consent():
        return False
    records.stopped.touch()  # a starting supervisor writes its report first, and then looks for this file
    locks.end(records.verifier, signal.SIGTERM)
    return _end_background_supervisor(records, number)


def _end_background_supervisor(records: Records, number: signal.Signals) -> bool:
    running = records.running()  # one that is about to exit has deleted its report
    is_background = running.is_on_demand if running else locks.is_held(records.lock)
    return is_background and locks.end(records.lock, number)
