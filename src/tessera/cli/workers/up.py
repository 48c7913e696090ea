"""`tessera up`, `down` and `open`: run the agents that `swarm.toml` describes.

`up` enqueues a plan (a file that lists tasks), and runs the supervisor, which keeps the agents' workers and
the merge queue running. `options.takes_url` passes a command the store's `url`, without opening the store.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.repository.git.checkout import Checkout
    from tessera.team.supervisor.app_workers import AppWorkers
    from tessera.team.supervisor.processes import Signals


@click.command()
@click.argument("tasks", required=False, type=click.Path(exists=True, path_type=Path))
@click.option("--dry-run", is_flag=True, help="Print the tasks and what is skipped, and exit.")
@click.option("--apply", is_flag=True, help="Apply the plan for agents that are already running, and exit.")
@click.option("--sequential", is_flag=True, help="Make each task wait for the one before it.")
@click.option("--format", metavar="NAME", help="The format of TASKS. Default: detected.")
@click.option("--encoding", metavar="NAME", help="The encoding of TASKS, if it is not Unicode.")
@click.option(
    "--rerun",
    metavar="TASK",
    multiple=True,
    help="Run an item that was reported as not done again. `missing` selects all that are not in the target.",
)
@click.option("--drain", is_flag=True, help="Exit when no task is left to run or land.")
@click.option(
    "--app", metavar="MODULE:NAME", help="Also run this Python app, or run this task of an app once."
)
@click.option("--input", "given", metavar="JSON", help="The arguments of that task, as a JSON object.")
@click.option("--unit", is_flag=True, help="Print a systemd unit that runs this command, and exit.")
@click.option("--launchd", is_flag=True, help="Print a launchd job for ~/Library/LaunchAgents, and exit.")
@options.keep_settings
@options.accept_failures
@options.key_file
@options.takes_url
def up(
    url: str,
    key_file: str | None,
    tasks: Path | None,
    dry_run: bool,
    apply: bool,
    sequential: bool,
    format: str | None,
    encoding: str | None,
    rerun: tuple[str, ...],
    drain: bool,
    app: str | None,
    given: str | None,
    unit: bool,
    launchd: bool,
    keep_settings: bool,
    accept_failures: bool,
) -> None:
    """Start the agents in `swarm.toml` and keep them running.

    First, Tessera fetches the git remote, and runs your `setup` and `check` commands (usually the tests) once
    on the target branch. The agents then run until Ctrl-C or `tessera down`. Ctrl-Z pauses them.

    TASKS is an optional plan. It can be a Markdown checklist, a Markdown table, a text file with one task per
    line, a planning tool's file or directory, or an issue tracker's export. Tasks start in the plan's order,
    and a finished task runs again only with --rerun. Add more tasks with `tessera enqueue`.

    In a terminal, a new or changed plan is shown first. Press a key to start it, run it in order, drop the
    queued items that are not in the file, or quit. Otherwise, it starts after 30 seconds.

    If you edit the plan while the agents run, the difference is shown, and a key press or --apply applies it.
    That also cancels the tasks of removed items.

    \b
    A line of the plan may end with settings:
      after=ID           wait until the task ID has landed
      alone=path:src     lock src (tasks that share a lock run one at a time)
      effect=write-repo  the side effects that this task may have
      proof=`COMMAND`    must fail without the change, and pass with it

    The store, the queues and the target branch are created if they are missing. A process that exits is
    restarted with backoff. When the agents stop, their tasks return to the queue, and their conversations
    resume after the next `tessera up`.

    With --drain, the exit code is 1 if a task failed, could not be merged, or is blocked by a problem that
    you must fix. It is also 1 if you stop the command while tasks are left, or if the work of an open item
    has been lost from the target branch. An unanswered question from an agent keeps the command running.

    --app starts a worker for durable Python tasks that call the agents. If it names a task, the command runs
    that task, prints its result and exits. After an interruption or a failure, the same command continues it.

    \b
    Example:
      tessera up tasks.md --dry-run
      tessera up tasks.md --drain
      tessera up tasks.md --apply
      tessera up --app migrate.py:migrate
      tessera up
    """
    from tessera.cli.common import confinement
    from tessera.cli.workers import plan_files, plan_prompt
    from tessera.cli.workers.plan_watch import WatchedPlans
    from tessera.repository import config
    from tessera.repository.git.checkout import Checkout
    from tessera.repository.git.repository import Repository
    from tessera.repository.sandbox.sandbox import Sandbox
    from tessera.team.supervisor import default_store, locks, processes, supervisor, units, validation
    from tessera.team.supervisor.advice import Advice
    from tessera.team.supervisor.console import Console
    from tessera.team.supervisor.preflight import Agreement
    from tessera.team.supervisor.report import Run
    from tessera.team.supervisor.target_check import Target
    from tessera.team.supervisor.up import ForegroundSupervisor
    from tessera.team.verification import macos_sandbox
    from tessera.worker.command_handler import store_environment

    if tasks is None and (dry_run or apply or sequential or format or encoding or rerun):
        raise click.UsageError(
            "--dry-run, --apply, --sequential, --rerun, --format and --encoding need a plan file,"
            " as in `tessera up tasks.md`"
        )
    if apply and (drain or app or given or unit or launchd):
        raise click.UsageError("--apply starts no agents: omit --drain, --app, --unit and --launchd")
    advice = Advice(_store_flags(url, key_file))
    if tasks is not None and apply:
        plan_files.apply(
            tasks,
            url,
            _service_key(url, key_file),
            advice,
            format=format,
            encoding=encoding,
            sequential=sequential,
            rerun=rerun,
            dry_run=dry_run,
        )
        return
    read_plan = partial(
        plan_files.PlanFile,
        format=format,
        encoding=encoding,
        sequential=sequential,
        rerun=rerun,
        open_store=lambda: options.opened(
            plan_files.surroundings(url)[1], _service_key(url, key_file), makes=False, retries=1
        ),
    )
    if tasks is not None and dry_run:
        settings, url = plan_files.surroundings(url)
        previewed = read_plan(tasks, settings.queues[0] if settings else config.DEFAULT_QUEUE)
        if settings is not None:
            validation.require_agents_for(previewed.tasks, settings)
        previewed.preview(url, _service_key(url, key_file), advice)
        return
    runtime = options.awake_runtime()
    console = Console(runtime)
    say = console.say
    checkout = Checkout(Path.cwd(), runtime)
    team_config = confinement.read_settings(checkout, checkout.root / config.FILE, keep=keep_settings)
    plan = None if tasks is None else read_plan(tasks, team_config.queues[0], checkout=checkout)
    listed = plan.tasks if plan else []
    validation.require_agents_for(listed, team_config)
    env = {**os.environ, **store_environment(url, key_file)}
    app_workers = _app_workers(app, given, checkout)
    if unit or launchd:
        public = options.without_password(url)
        if public != url:
            env["TESSERA_STORE"] = public
            say("the database password is left out: put it in ~/.pgpass, or in the unit's EnvironmentFile")
        programs = [block.runs.split()[0] for block in team_config.agents for _ in range(block.count)]
        root = checkout.root
        args = [*(plan.arguments() if plan else ()), *(("--app", app) if app else ())]
        if app_workers and app_workers.task:
            raise click.UsageError("a service would run the task again and again: name its app in --app")
        text = units.systemd(root, programs, env, args) if unit else units.launchd(root, env, args)
        click.echo(text, nl=False)
        return
    Sandbox.open(team_config.sandbox, say)  # fails before anything is installed or created
    validation.require_forge(team_config, checkout, env, say, runtime)
    validation.warn_of_missing_access(team_config, checkout, say)
    validation.require_programs(team_config, say)
    with processes.Signals() as signals, locks.only_one(checkout.control_path(locks.LOCK)):
        checkout.ignore_store(env["TESSERA_STORE"])
        env["TESSERA_STORE"] = default_store.link_if_default(checkout, env["TESSERA_STORE"], say)
        repository = Repository(checkout, runtime, team_config.landing, say, team_config.forge)
        console.open_log(repository.clone.state)
        macos_sandbox.require_working(repository, team_config, say)
        with (
            supervisor.taken_over(checkout.root, env["TESSERA_STORE"], runtime) as lead_tasks,
            options.opened(env["TESSERA_STORE"], _service_key(url, key_file), makes=True) as store,
        ):
            # Have the user confirm the plan, and repeat that if it was edited in the meantime.
            while tasks and plan:
                target = Target.fetched(repository)
                _confirm(partial(plan.confirm, store, target, advice, runtime), signals, drain=drain)
                if not (plan_prompt.is_possible() and plan.is_outdated):
                    break
                say(f"{tasks} was edited meanwhile:")
                plan = read_plan(tasks, team_config.queues[0], checkout=checkout, format=plan.version.format)
                validation.require_agents_for(plan.tasks, team_config)
            running = ForegroundSupervisor(
                team_config,
                repository,
                store,
                env,
                advice,
                say,
                app_workers,
                drain=drain,
                lead_tasks=lead_tasks,
            )
            run = plan.store(store, target, advice, say) if plan else Run()
            plans = WatchedPlans(team_config, repository, store, advice, say)
            plans.start(plan, options.without_password(env["TESSERA_STORE"]))
            succeeded = running.run(signals, run, plans, Agreement(accept_failures, plan_prompt.agrees))
            if app_workers and app_workers.task:
                if problem := app_workers.report(store, click.echo):
                    raise click.ClickException(problem)
                return
    if drain and not succeeded:
        raise click.exceptions.Exit(1)


def _confirm(ask: Callable[[], bool], signals: Signals, *, drain: bool) -> None:
    """In a terminal, call `ask`. End the command if it returns False or is interrupted."""
    from tessera.cli.workers import plan_prompt
    from tessera.team.supervisor.progress import say

    if not plan_prompt.is_possible():
        return
    with suppress(KeyboardInterrupt), signals.interrupting():
        if ask():
            return
    say("stopped: no task was stored or changed")
    raise click.exceptions.Exit(1 if drain else 0)


def _app_workers(address: str | None, input_json: str | None, checkout: Checkout) -> AppWorkers | None:
    """Import the app or task that `--app` names, and check the task's arguments."""
    if address is None and input_json is None:
        return None
    import msgspec

    from tessera.cli.workers.apps import load
    from tessera.team.supervisor.app_workers import AppWorkers

    app, task = load(address) if address else (None, None)
    if address is None or app is None or (input_json and task is None):
        raise click.UsageError("--input needs a task, as in --app migrate.py:migrate")
    try:
        return AppWorkers(address, app, task, msgspec.json.decode(input_json or "{}", type=dict), checkout)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--input") from None


def _store_flags(url: str, key_file: str | None) -> tuple[str, ...]:
    """Return the `--store` and `--key-file` flags that the user typed, to repeat in suggested commands."""
    ctx = click.get_current_context()
    typed = click.core.ParameterSource.COMMANDLINE
    has_store = ctx.get_parameter_source("url") is typed or ctx.find_root().params.get("store")
    has_key = key_file is not None and ctx.get_parameter_source("key_file") is typed
    return (
        *(("--store", options.without_password(url)) if has_store else ()),
        *(("--key-file", str(key_file)) if has_key else ()),
    )


def _service_key(url: str, key_file: str | None) -> str | None:
    """Return the API key for connecting to `url`, read from `key_file`.

    Return None if there is no `key_file`, or if `url` is a file or database, which is opened without a key.
    """
    from tessera.core.locations.store_urls import is_service

    return options.read_key(key_file) if key_file and is_service(url) else None


@click.command()
@click.option("--finish", is_flag=True, help="Let running tasks finish and land first.")
@click.option("--undo", is_flag=True, help="Also remove `swarm.toml` and all that `init` and `up` added.")
@options.key_file
@options.takes_url
def down(url: str, key_file: str | None, finish: bool, undo: bool) -> None:
    """Stop this repository's agents.

    The command waits until the agents have released their tasks. It then lists the branches that have not
    been merged, even if no agents were running.

    After the next `tessera up`, agents continue their conversations. An agent that is a script (`command` in
    swarm.toml) has no conversation, so the script is rerun. A lead starts no agents until you run
    `tessera team` or `tessera up`.

    --undo also removes the files that `tessera init` and `tessera up` added, including `swarm.toml` unless
    you committed it. Commits, unmerged branches and the store with its tasks are kept.

    \b
    Example:
      tessera down
      tessera down --undo
    """
    import signal

    from tessera.core.errors import TesseraError
    from tessera.core.runtime import real_runtime
    from tessera.core.system.child_process import FINISH
    from tessera.landing.dependencies import task_status
    from tessera.repository import config
    from tessera.repository.git.checkout import Checkout
    from tessera.team.supervisor import cleanup, locks, services, supervisor
    from tessera.worker.command_handler import store_environment

    runtime = real_runtime()
    checkout = Checkout(Path.cwd(), runtime)
    key = _service_key(url, key_file)
    if finish:
        click.echo("waiting for running tasks: `tessera top` shows them, and `tessera down` stops them now")
    stop_signal = FINISH if finish else signal.SIGTERM
    was_running = supervisor.stop_started_agents(checkout.root, stop_signal)
    was_running |= locks.end(locks.up_lock(checkout.root), stop_signal)
    click.echo("the agents have stopped" if was_running else "no agents were running")
    workspace = config.Workspace()
    target = checkout.commit_of("HEAD")
    tasks: list[task_status.UserTask] = []
    with suppress(TesseraError):  # stopping must work without a valid `swarm.toml`, and without a store
        team_config = config.read(checkout.root / config.FILE)
        workspace = team_config.workspace
        target = checkout.commit_of(team_config.landing.into or "HEAD")
        if checkout.task_branches():
            with options.opened(url, key, makes=False, retries=1) as store:
                for queue in team_config.queues:
                    tasks += task_status.of_queue(store, queue, with_replaced=True)
    if not undo:
        for line in cleanup.report_leftovers(checkout, target, tasks):
            click.echo(line)
        return
    if services.has_key(checkout):
        with options.opened(url, key, makes=False) as store:
            services.revoke_keys(store, checkout)
    cleanup.remove_everything(
        checkout, workspace, store_environment(url, None)["TESSERA_STORE"], tasks, click.echo, runtime
    )


@click.command()
@click.argument("name", metavar="SESSION_OR_TASK")
@options.takes_team_store
def open(store: Tessera, name: str) -> None:
    """Open an agent's terminal, or the conversation of a task.

    Pass an agent's name or a task's id.

    An agent with `live = true` in swarm.toml runs in a terminal session, which this command attaches to.
    Press F12 to detach and leave the agent running.

    Otherwise, the command opens a copy of the conversation in the agent program (such as Claude Code). The
    working agent does not see what you type there. However, both use the same worktree while the task is
    unfinished, so your edits become part of the agent's work.

    \b
    Example:
      tessera open claude-1
      tessera open do-3f9c2a61b07e
    """
    from tessera.core.runtime import real_runtime
    from tessera.repository.roots import root_of
    from tessera.team.open_session import open_session

    open_session(store, root_of(Path.cwd()), name, real_runtime())
