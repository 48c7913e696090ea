"""The supervisor of `tessera up`, which keeps all of a team's workers and services running in a terminal.

It tests the repository first, follows edits of the plan while it runs, and ends with a summary.

A *plan* is a checklist of tasks, a *lander* is a merge worker, and to *drain* is to work until no task is
left. The *forge* is the service, such as GitHub, that may supply issues and take pull requests.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Final, Protocol

from msgspec.structs import replace

from tessera.changes.names import POLLING_QUEUE_SUFFIX
from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.locations.store_urls import is_service
from tessera.landing.dependencies.task_status import is_success, of_queue
from tessera.landing.lifecycle import other_clones
from tessera.landing.merging import destinations
from tessera.library import Tessera
from tessera.repository.blockers import Blocked
from tessera.repository.config import TeamConfig
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.sandbox import sandbox
from tessera.team.supervisor import (
    cleanup,
    console,
    locks,
    plan_record,
    preflight,
    processes,
    services,
    specs,
)
from tessera.team.supervisor.advice import Advice
from tessera.team.supervisor.idle import Drain, PeopleWatch
from tessera.team.supervisor.preflight import Agreement, Preflight
from tessera.team.supervisor.processes import Signals
from tessera.team.supervisor.progress import OpenQuestions
from tessera.team.supervisor.report import Run
from tessera.team.supervisor.run_reporter import RunReporter
from tessera.team.supervisor.supervisor import Ending, Supervisor, define_queues, define_team_queues

if TYPE_CHECKING:
    from tessera.team.supervisor.app_workers import AppWorkers
    from tessera.team.supervisor.lead_tasks import LeadTasks

MAINTENANCE_SECONDS: Final = 300  # between key renewals, and between searches for leftovers
NEWS_SECONDS: Final = 10  # between searches for new questions, and for other clones on the same queues
# Starts the line that is printed once the plan is stored and the preflight is over.
STARTED: Final = "To see the agents and their questions"


class Plans(Protocol):
    """The run's plan files, which the user may edit."""

    def poll(self) -> None:
        """Report a new edit, or apply one that the user has accepted."""

    def close(self) -> None:
        """Stop reading from the terminal."""

    def finish(self) -> None:
        """Report a last edit, which no poll has seen."""

    def updated(self, run: Run) -> Run:
        """Return `run` with what the applied edits have changed about it."""


class ForegroundSupervisor(Supervisor):
    """Runs a checkout's agent workers, merge workers and services until it is stopped or has drained."""

    def __init__(
        self,
        settings: TeamConfig,
        repository: Repository,
        store: Tessera,
        env: Mapping[str, str],
        advice: Advice,
        say: Callable[[str], object],
        app: AppWorkers | None = None,
        *,
        drain: bool = False,
        lead_tasks: LeadTasks | None = None,
    ) -> None:
        """Create any missing queues. With `drain`, the run also ends when there is nothing left to do.

        Raise `InvalidRequest` if another clone is working on the same queues and `swarm.toml` sets no remote
        through which the clones could share their commits, or if unfinished work is meant for another branch.
        """
        landing = replace(settings.landing, into=repository.target)  # the user may switch branches
        settings = replace(settings, landing=landing)
        super().__init__(settings, repository, store, env, say, lead_tasks)
        root = repository.root
        queues = settings.queues
        runtime = self._runtime
        self._advice = advice
        self._app = app
        self._drains = drain
        self._polls_forge = settings.forge is not None and settings.forge.is_polled
        self._has_lost_forge = False
        self._exited: set[str] = set()  # the names of processes that have not been cleaned up after
        self._other_clones: set[str] = set()
        self._maintain_at_us = self._news_at_us = 0
        self._locks = ExitStack()

        define_team_queues(store, queues)
        if self._polls_forge:
            define_queues(store, [queues[0] + POLLING_QUEUE_SUFFIX])
        preflight.require_same_target(store, repository, queues)
        if not landing.push and (others := other_clones.holding_leases(store, queues, root)):
            raise InvalidRequest(other_clones.explanation(others))
        workflows = [app.process(other_clones.worker_name("workflows", root), env, runtime)] if app else []
        app_queues = app.start(store, say, runtime) if app else []

        agents, lead_landers = self._plan_workers()
        self._lander = replace(specs.lander_spec(settings, root), drains=drain or bool(app and app.task))
        self._drain = Drain(store, queues, runtime, app_queues)
        self._questions = OpenQuestions(store, [*queues, *app_queues], say)
        agent_count = sum(block.count for block in settings.agents)
        self._people = PeopleWatch(store, queues, root, agent_count, runtime, app_queues)
        self._processes = [
            *services.service_processes(settings, root, env, say, runtime),
            *map(self._worker_process, [*agents, self._lander, *lead_landers]),
            *workflows,
        ]

    def run(self, signals: Signals, run: Run, plans: Plans, agreement: Agreement) -> bool:
        """Run the preflight checks, supervise the processes, and print the summary.

        `run` describes the plan that the user gave, if any. Return False if any task is unfinished, if a task
        failed during this run, or if an item of the plan has failed or was lost at any time. Raise
        `InvalidRequest` if the preflight checks fail.
        """
        with processes.pausing(self._processes, self._env["TESSERA_STORE"], self._runtime), self._locks:
            self._describe_sandbox()
            self._clean_up_after_all()  # an earlier supervisor may have been killed
            if not Preflight(self._lander, self._workspaces, agreement, self._say).run(signals):
                self._say("stopped before any agent started")
                return self._drain.is_empty()
            self._begin(run, plans)
            self.supervise(signals)
            return self._conclude()

    def _describe_sandbox(self) -> None:
        opened = self._workspaces.sandbox
        if opened is not None:
            self._say(sandbox.sandbox_summary(opened))
            for warning in sandbox.missing_path_warnings(opened.settings, self._repository.root):
                self._say(f"warning: {warning}")
        else:
            self._say(sandbox.TURNED_OFF)
            if self._polls_forge:
                self._say(sandbox.FORGE_WARNING)

    def _begin(self, run: Run, plans: Plans) -> None:
        queues = self._settings.queues
        preflight.record_target(self._repository, queues)
        self._plans = plans
        self._reporter = RunReporter(self._store, self._repository, self._advice, self._say)
        self._run = self._reporter.begin(
            replace(run, queues=tuple(queues), started_at=self._drain.started_at)
        )
        self._say(f"{STARTED}: {self._advice.command('top')}")
        if log := console.log_in(self._repository.clone.state):
            self._say(f"The full log is in {log}")

    def _step(self) -> Ending | None:
        self._plans.poll()
        self._run = self._plans.updated(self._run)
        self._restore_lock()
        self._exited.update(self._newly_exited())
        now_us = self._runtime.elapsed_us()
        if self._exited or now_us >= self._maintain_at_us:
            self._maintain()
            self._maintain_at_us = now_us + MAINTENANCE_SECONDS * SECOND_US
        if now_us >= self._news_at_us:
            self._news_at_us = now_us + NEWS_SECONDS * SECOND_US
            self._questions.report_new()
            self._warn_of_other_clones()
            if self._lead_tasks:
                self._lead_tasks.report(self._store, broken={})

        if self._app and self._app.has_ended(self._store):
            return Ending.NO_WORK
        if self._drains and self._has_drained() and self._has_polled():
            return Ending.NO_WORK
        if self._has_finished() and not self._drain.is_landing():
            return Ending.FINISHED

        for process in self._processes:
            process.start_if_due()
        if not (self._is_finishing or self._drain.is_giving_up) and self._people.has_news():
            self._reporter.interim(self._run, self._people.other_questions())
        return None

    def _report_error(self, error: Exception) -> None:
        self._say(f"retrying: {error}")

    def _finish(self) -> None:
        super()._finish()
        self._say("no new tasks will start; the running tasks will finish and land")

    def _stop(self) -> None:
        self._plans.close()
        super()._stop()

    def _conclude(self) -> bool:
        """Clean up, update the checkout and print the summary. Return True if the run was a success."""
        self._plans.finish()
        run = self._plans.updated(self._run)
        self._clean_up_after_all()
        with suppress(OSError):  # a full disk must not prevent the summary
            preflight.record_target(self._repository, self._settings.queues, self._store.counts().as_of)
        self._warn_of_other_clones()
        self._sync_checkout()
        with suppress(GitError, OSError):
            other_clones.reconcile_commits(self._store, self._repository, self._settings.queues)
        return self._summarize(run) and not self._has_lost_forge

    def _restore_lock(self) -> None:
        """Create the lock file again after `git clean` has deleted it, so that `tessera down` finds it."""
        if not locks.up_lock(self._repository.root).exists():
            with suppress(InvalidRequest, OSError):
                self._locks.enter_context(locks.only_one(self._repository.checkout.control_path(locks.LOCK)))

    def _has_drained(self) -> bool:
        if self._lead_tasks and self._lead_tasks.has_work(self._store):
            return False
        with plan_record.exclusive(self._repository.checkout):
            return self._drain.is_empty() or self._drain.is_stuck()

    def _has_polled(self) -> bool:
        """Return True if the team is in sync with the forge (such as GitHub), so that `--drain` may exit.

        In sync means that the forge's issues have been imported as tasks, and the tasks' results have been
        posted back. Also return True if there is no forge to poll, or if polling keeps failing.
        """
        queues = self._settings.queues
        if not self._polls_forge:
            return True
        from tessera.landing import poller

        progress = poller.progress_since(self._store, queues, self._drain.started_at)
        if progress is not None and progress.failures >= poller.FAILURES_MAX:
            self._say("stopping: the forge cannot be polled, so its issues may have more work")
            self._has_lost_forge = True
            return True
        return progress is not None and progress.is_current(self._store.counts())

    def _maintain(self) -> None:
        self._clean_up(lambda worker: worker in self._exited)
        self._exited.clear()
        checkout = self._repository.checkout
        serves_web_ui = not is_service(self._env["TESSERA_STORE"])
        is_renewed = serves_web_ui and services.renew_key(self._store, checkout, self._runtime)
        if is_renewed and not sys.stdout.isatty():  # a terminal gets a sign-in link instead
            self._say(f"the key for the web UI is in {services.shown_key_path(checkout, self._runtime)}")

    def _warn_of_other_clones(self) -> None:
        if self._repository.remote is None:
            queues = self._settings.queues
            root = self._repository.root
            active = other_clones.active_since(self._store, queues, root, self._drain.started_at)
            if new := active - self._other_clones:
                self._other_clones |= new
                self._say(f"warning: {other_clones.explanation(new)}")

    def _sync_checkout(self) -> None:
        """Fast-forward the checkout to include the commits that other machines have merged."""
        try:
            destinations.for_repository(self._repository, self._say).sync_checkout()
        except GitError as error:
            self._say(f"warning: could not fast-forward {self._repository.target} to the remote: {error}")

    def _summarize(self, run: Run) -> bool:
        """Delete obsolete branches and print the summary. Return True if the run was a success."""
        repository = self._repository
        store = self._store
        tasks = [task for queue in run.queues for task in of_queue(store, queue, with_replaced=True)]
        try:
            target = repository.local_target()
            cleanup.delete_merged(repository, target)
        except Blocked:
            target = repository.checkout.commit_of("HEAD")
        cleanup.delete_landed(repository, tasks)
        repository.branches.collect_garbage()
        for line in cleanup.report_leftovers(repository.checkout, target, tasks, with_pull_requests=False):
            self._say(line)
        self._reporter.end(run, tasks, self._people.other_questions())
        return is_success(tasks, run.listed, self._drain.started_at) and not run.is_incomplete
