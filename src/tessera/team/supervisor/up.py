"""One run of `tessera up`: prepare the queues, supervise the processes, clean up and summarize."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Final, Protocol

import msgspec

from tessera.changes.names import POLLING_QUEUE_SUFFIX, TEAM_LANDINGS
from tessera.core.errors import InvalidRequest, RateLimited, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.locations.store_urls import is_service
from tessera.core.runtime import Runtime
from tessera.core.system.supervised_process import SupervisedProcess
from tessera.landing.dependencies.task_status import is_success
from tessera.landing.lifecycle import other_clones
from tessera.landing.lifecycle import tasks as landing_tasks
from tessera.landing.merging import destinations
from tessera.library import Tessera
from tessera.repository.blockers import Blocked
from tessera.repository.config import FILE, TeamConfig
from tessera.repository.git.checkout import CONTROL_DIRECTORY
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.sandbox import sandbox
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents.launching.programs import TESSERA
from tessera.team.supervisor import cleanup, console, plan_record, preflight, processes, reported, services
from tessera.team.supervisor import specs as parts
from tessera.team.supervisor.advice import Advice
from tessera.team.supervisor.idle import Drain, PeopleWatch
from tessera.team.supervisor.preflight import Agreement, Preflight
from tessera.team.supervisor.processes import LOCK, Signals, only_one, stop_all, supervised_worker
from tessera.team.supervisor.progress import OpenQuestions
from tessera.team.supervisor.queues import define_queues
from tessera.team.supervisor.report import Run
from tessera.team.supervisor.run_reporter import RunReporter

if TYPE_CHECKING:
    from tessera.team.supervisor.app_workers import AppWorkers
    from tessera.team.supervisor.lead_tasks import LeadTasks

POLL_SECONDS: Final = 0.5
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


class RunningTeam:
    """Runs and supervises a checkout's team: its agent workers, merge worker and services."""

    def __init__(
        self,
        settings: TeamConfig,
        repository: Repository,
        store: Tessera,
        env: Mapping[str, str],
        advice: Advice,
        say: Callable[[str], object],
        runtime: Runtime,
        app: AppWorkers | None = None,
        *,
        drain: bool = False,
        team: LeadTasks | None = None,
    ) -> None:
        """Set up the team and create any missing queues, without starting a process.

        `env` is the environment for the team's processes, and must contain `TESSERA_STORE`. With `drain`,
        the team also stops when there is nothing left to do. With `team`, its agents also take the tasks for
        which leads start agents.

        Raise `InvalidRequest` if another clone is working on the same queues and `swarm.toml` sets no remote
        through which the clones could share their commits, or if unfinished work is meant for another branch.
        """
        landing = msgspec.structs.replace(
            settings.landing, into=repository.target
        )  # the user may switch branch
        self._repository = repository
        self._workspaces = Workspaces.open(repository, settings.workspace, settings.sandbox, say)
        self._settings = settings = msgspec.structs.replace(settings, landing=landing)
        self._store = store
        self._store_url = env["TESSERA_STORE"]
        self._advice = advice
        self._say = say
        self._runtime = runtime
        self._polls = settings.forge is not None and settings.forge.is_polled
        self._has_lost_forge = False
        self._define_queues()
        preflight.require_same_target(store, repository, settings.queues)
        root = repository.root
        if not landing.push and (others := other_clones.holding_leases(store, settings.queues, root)):
            raise InvalidRequest(other_clones.explanation(others))
        workflows = [app.process(other_clones.worker_name("workflows", root), env, runtime)] if app else []
        self._app = app
        app_queues = app.start(store, say, runtime) if app else []
        specs = parts.agent_specs(settings, root)
        specs = team.join(store, settings, specs) if team else specs
        self._team = team
        if team:
            team.needs_space_for(repository)
        self._drain = Drain(store, settings.queues, runtime, app_queues)
        self._questions = OpenQuestions(store, [*settings.queues, *app_queues], say)
        self._serves_web_ui = not is_service(env["TESSERA_STORE"])
        agents = sum(block.count for block in settings.agents)
        self._people = PeopleWatch(store, settings.queues, root, agents, runtime, app_queues)
        state = repository.clone.state
        self._agents = [supervised_worker(spec, state, env, runtime) for spec in specs]
        self._drains = drain
        ends_by_itself = drain or bool(app and app.task)
        lander_spec = msgspec.structs.replace(parts.lander_spec(settings, root), drains=ends_by_itself)
        lander_specs = [lander_spec, team.lander(settings)] if team else [lander_spec]
        landers = [supervised_worker(spec, state, env, runtime) for spec in lander_specs]
        self._processes = [*self._services(env), *self._agents, *landers, *workflows]
        self._exited: set[str] = set()  # the names of processes that have not been cleaned up after
        self._other_clones: set[str] = set()
        self._maintain_at_us = self._news_at_us = 0
        self._is_finishing = False
        self._locks = ExitStack()

    def run(self, signals: Signals, run: Run, plans: Plans, agreement: Agreement) -> bool:
        """Run the preflight checks, and then keep all processes running until a signal arrives.

        `run` describes the plan that the user gave, if any. Return False if any task is unfinished, if a task
        failed during this run, or if an item of the plan has failed or was lost at any time. Raise
        `InvalidRequest` if the preflight checks fail.
        """
        with processes.pausing(self._processes, self._store_url, self._runtime), self._locks:
            return self._run(signals, run, plans, agreement)

    def _run(self, signals: Signals, run: Run, plans: Plans, agreement: Agreement) -> bool:
        if self._workspaces.sandbox is not None:
            self._say(sandbox.sandbox_summary(self._workspaces.sandbox))
            for warning in sandbox.missing_path_warnings(
                self._workspaces.sandbox.settings, self._repository.root
            ):
                self._say(f"warning: {warning}")
        else:
            self._say(sandbox.TURNED_OFF)
            if self._settings.forge is not None and self._settings.forge.is_polled:
                self._say(sandbox.FORGE_WARNING)
        self._clean_up_after_all()  # an earlier team may have been killed
        spec = parts.lander_spec(self._settings, self._repository.root)
        if not Preflight(spec, self._workspaces, agreement, self._say).run(signals):
            self._say("stopped before any agent started")
            return self._drain.is_empty()
        preflight.record_target(self._repository, self._settings.queues)
        reporter = RunReporter(self._store, self._repository, self._advice, self._say)
        run = msgspec.structs.replace(
            run, queues=tuple(self._settings.queues), started_at=self._drain.started_at
        )
        run = reporter.begin(run)
        self._say(f"{STARTED}: {self._advice.command('top')}")
        if log := console.log_in(self._repository.clone.state):
            self._say(f"The full log is in {log}")
        try:
            while not signals.stop.is_set():
                try:
                    plans.poll()
                    run = plans.updated(run)
                    if self._supervise(finish=signals.finish):
                        break
                    if not (signals.finish or self._drain.is_giving_up) and self._people.has_news():
                        reporter.interim(run, self._people.other_questions())
                except (Unavailable, RateLimited, GitError) as error:
                    self._say(f"retrying: {error}")
                signals.stop.wait(POLL_SECONDS)
        finally:
            plans.close()
            stop_all(self._processes)
        plans.finish()
        run = plans.updated(run)
        self._clean_up_after_all()
        with suppress(OSError):  # a full disk must not prevent the summary
            preflight.record_target(self._repository, self._settings.queues, self._store.counts().as_of)
        self._warn_of_other_clones()
        self._sync_checkout()
        with suppress(GitError, OSError):
            other_clones.reconcile_commits(self._store, self._repository, self._settings.queues)
        return self._summarize(reporter, run) and not self._has_lost_forge

    def _define_queues(self) -> None:
        queues = self._settings.queues
        polling = [queues[0] + POLLING_QUEUE_SUFFIX] if self._polls else []
        define_queues(self._store, [*queues, *map(landing_tasks.queue_for, queues), *polling])

    def _services(self, env: Mapping[str, str]) -> list[SupervisedProcess]:
        settings = self._settings
        services = {}
        if self._serves_web_ui:
            services["the web UI"] = parts.web_ui(settings, env)
            if settings.port and not parts.is_free(settings.port):
                self._say(
                    f"the web UI cannot start, because port {settings.port} is in use: "
                    f"change `port` in {FILE}"
                )
        if parts.needs_wake_service(settings, self._repository.root, env, self._runtime):
            services["the wake service"] = ["wake", "serve"]
        env = {"TESSERA_LOG_REQUESTS": "errors", **env}  # an open page would flood the terminal
        return [
            SupervisedProcess(name, (*TESSERA, *args), env, self._runtime) for name, args in services.items()
        ]

    def _supervise(self, *, finish: bool) -> bool:
        """Run one pass of the supervisor loop. Return True if `tessera up` should stop.

        A pass cleans up after crashed or finished child processes, and starts or restarts children as needed.
        """
        self._restore_lock()
        if finish and not self._is_finishing:
            self._is_finishing = True
            for process in self._agents:
                process.finish()
            self._say("no new tasks will start; the running tasks will finish and land")
        self._exited |= {process.name for process in self._processes if process.has_exited(self._say)}
        now_us = self._runtime.elapsed_us()
        if self._exited or now_us >= self._maintain_at_us:
            self._maintain()
            self._maintain_at_us = now_us + MAINTENANCE_SECONDS * SECOND_US
        if now_us >= self._news_at_us:
            self._news_at_us = now_us + NEWS_SECONDS * SECOND_US
            self._questions.report_new()
            self._warn_of_other_clones()
            if self._team:
                self._team.report(self._store, broken={})
        if self._app and self._app.has_ended(self._store):
            return True
        if self._drains and self._has_drained() and self._has_polled():
            return True
        if (
            finish
            and not any(process.is_running for process in self._agents)
            and not self._drain.is_landing()
            and not (self._team and self._team.has_work(self._store, [TEAM_LANDINGS]))
        ):
            return True
        for process in self._processes:
            process.start_if_due()
        return False

    def _restore_lock(self) -> None:
        """Create the lock file again after `git clean` has deleted it, so that `tessera down` finds it."""
        if not (self._repository.root / CONTROL_DIRECTORY / LOCK).exists():
            with suppress(InvalidRequest, OSError):
                self._locks.enter_context(only_one(self._repository.checkout.control_path(LOCK)))

    def _has_drained(self) -> bool:
        if self._team and self._team.has_work(self._store):
            return False
        with plan_record.exclusive(self._repository.checkout):
            return self._drain.is_empty() or self._drain.is_stuck()

    def _has_polled(self) -> bool:
        """Return True if the team is in sync with the forge (such as GitHub), so that `--drain` may exit.

        In sync means that the forge's issues have been imported as tasks, and the tasks' results have been
        posted back. Also return True if there is no forge to poll, or if polling keeps failing.
        """
        queues = self._settings.queues
        if not self._polls:
            return True
        from tessera.landing import poller

        progress = poller.progress_since(self._store, queues, self._drain.started_at)
        if progress is not None and progress.failures >= poller.FAILURES_MAX:
            self._say("stopping: the forge cannot be polled, so its issues may have more work")
            self._has_lost_forge = True
            return True
        return progress is not None and progress.is_current(self._store.counts())

    def _maintain(self) -> None:
        cleanup.remove_unused(self._store, self._repository, self._workspaces)
        cleanup.release_leases(self._store, self._exited.__contains__)
        self._exited.clear()
        checkout = self._repository.checkout
        is_renewed = self._serves_web_ui and services.renew(self._store, checkout, self._runtime)
        if is_renewed and not sys.stdout.isatty():  # a terminal gets a sign-in link instead
            self._say(f"the key for the web UI is in {services.shown_path(checkout, self._runtime)}")

    def _clean_up_after_all(self) -> None:
        cleanup.remove_unused(self._store, self._repository, self._workspaces)
        cleanup.release_leases(self._store, lambda worker: other_clones.is_own(worker, self._repository.root))
        if self._team:
            self._team.release_snapshots(self._store, self._repository)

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

    def _summarize(self, reporter: RunReporter, run: Run) -> bool:
        """Delete obsolete branches and print the summary. Return True if the run was a success."""
        repository = self._repository
        store = self._store
        tasks = [task for queue in run.queues for task in reported.of_queue(store, queue)]
        try:
            target = repository.local_target()
            cleanup.delete_merged(repository, target)
        except Blocked:
            target = repository.checkout.commit_of("HEAD")
        cleanup.delete_landed(store, repository, tasks)
        repository.branches.collect_garbage()
        for line in cleanup.report_leftovers(repository.checkout, target, tasks, with_pull_requests=False):
            self._say(line)
        reporter.end(run, tasks, self._people.other_questions())
        return is_success(tasks, run.listed, self._drain.started_at) and not run.is_incomplete
