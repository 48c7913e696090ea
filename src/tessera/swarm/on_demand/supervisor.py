"""Supervise the workers of the agents that leads start, for as long as they have work.

Unlike `tessera up`, this takes no other tasks, runs no preflight and serves no web UI.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tessera.core.errors import InvalidRequest, RateLimited, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.system.supervised_process import SupervisedProcess
from tessera.core.task_addresses import recipient_of
from tessera.features.user_tasks.names import TEAM_LANDINGS
from tessera.library import Tessera
from tessera.swarm.config import Agents
from tessera.swarm.git.command import GitError
from tessera.swarm.git.repository import Repository
from tessera.swarm.lifecycle import other_clones
from tessera.swarm.spec import WorkerSpec
from tessera.swarm.supervisor import consent as consents
from tessera.swarm.supervisor import leftovers, parts, validation
from tessera.swarm.supervisor.processes import stop_all, supervised_worker
from tessera.swarm.supervisor.team_service import TeamService, only_for_team, unblocked
from tessera.swarm.workspace.workspaces import Workspaces
from tessera.team.started.records import Records

POLL_SECONDS: Final = 0.5  # of this process, and of an idle agent
IDLE_SECONDS: Final = 30  # in which a follow-up finds its worker still running
BROKEN_SECONDS: Final = 60  # until a worker that could not run is tried again


class OnDemand:
    """One run under unchanged settings. A worker starts only once a task is addressed to it."""

    def __init__(
        self,
        records: Records,
        store: Tessera,
        env: Mapping[str, str],
        say: Callable[[str], object],
        runtime: Runtime,
    ) -> None:
        """Prepare the run. Raise `InvalidRequest` unless the user's consent covers the settings."""
        consent, swarm = consents.approved(records)
        root = Path(consent.root)
        self.settings = swarm
        self._records = records
        self._store = store
        self._env = env
        self._say = say
        self._runtime = runtime
        self._repository = Repository(root, runtime, swarm.landing, say, swarm.forge)
        self._workspaces = Workspaces.open(self._repository, swarm.workspace, swarm.sandbox, say)
        self._service = TeamService(records, consent, runtime, is_on_demand=True)
        specs = self._service.join(store, swarm, parts.agent_specs(only_for_team(swarm), root))
        self._specs = [replace(spec, poll_seconds=POLL_SECONDS) for spec in specs if spec.addresses]
        self._lander = self._service.lander(swarm)
        self._processes: dict[str, SupervisedProcess] = {}  # by the worker's name
        self._broken: dict[str, tuple[str, int]] = {}  # the reason, and when to try again
        self._busy_at_us = runtime.elapsed_us()
        self._is_working = False  # perhaps on a blocked task, which does not count as busy
        self._is_finishing = False
        self._clean_up(self._is_own)  # an earlier supervisor may have been killed

    @property
    def is_idle(self) -> bool:
        """True if there has been nothing to do for a while."""
        idle_us = self._runtime.elapsed_us() - self._busy_at_us
        return not self._is_working and idle_us >= IDLE_SECONDS * SECOND_US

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

    def step(self) -> None:
        """Clean up after the workers that have exited, and start those that have work."""
        try:
            self._reap()
            wanted = self.look()
        except (Unavailable, RateLimited, GitError) as error:
            self._say(f"retrying: {error}")
            return
        for spec in (self._lander,) if self._is_finishing else (self._lander, *self._specs):
            if spec.name not in self._broken and wanted & {*spec.addresses}:
                self._start(spec)

    def look(self) -> set[str | None]:
        """Read the queue, and return the recipients of the tasks that a worker should try."""
        now_us = self._runtime.elapsed_us()
        broken = {name: reason for name, (reason, _) in self._broken.items()}
        self._broken = {name: each for name, each in self._broken.items() if each[1] > now_us}
        available = self._service.report(self._store, broken)
        ready = self._service.tasks(self._store, "ready")
        tasks = [task for task in ready if recipient_of(task.labels) in available]
        running = self._service.tasks(self._store, "leased")
        tasks += (task for task in running if self._is_own(task.worker or ""))
        self._is_working = any(task.state == "leased" for task in tasks)
        if any(unblocked(self._store, tasks)):
            self._busy_at_us = now_us
        return {recipient_of(task.labels) for task in tasks}

    def close(self) -> None:
        """Stop the workers, which return their tasks to the queue, and clean up."""
        stop_all(list(self._processes.values()))
        with suppress(Unavailable, RateLimited, GitError):
            self._clean_up(self._is_own)
            self._service.release_snapshots(self._store, self._repository)
            self._repository.branches.collect_garbage()

    def _agent_workers(self) -> list[SupervisedProcess]:
        return [process for name, process in self._processes.items() if name != self._lander.name]

    def _start(self, spec: WorkerSpec) -> None:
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
                self._set_aside(name, f"its worker exited with an error, which is in {self._records.log}")
        if exited:
            self._clean_up(exited.__contains__)

    def _set_aside(self, name: str, reason: str) -> None:
        self._say(reason)
        self._broken[name] = reason, self._runtime.elapsed_us() + BROKEN_SECONDS * SECOND_US

    def _is_own(self, worker: str) -> bool:
        return other_clones.is_own(worker, self._repository.root)

    def _clean_up(self, has_exited: Callable[[str], bool]) -> None:
        leftovers.collect(self._store, self._repository, self._workspaces)
        leftovers.release_leases(self._store, has_exited)
