"""`tessera work`: run a Python app, a command or an agent for each task in a queue.

`_or_app` handles Python apps and `--processes` before any store is opened. The function `work` handles the
other two cases, and gets the open `store` from `options.takes_store`.
"""

from __future__ import annotations

import functools
import os
import shutil
import signal
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import command_lines, options
from tessera.core.errors import TesseraError
from tessera.core.runtime import real_runtime

if TYPE_CHECKING:
    from tessera.core.runtime import Runtime
    from tessera.library import Tessera

_INTERPRETERS: Final = {".py": "python3", ".sh": "bash", ".js": "node"}


def _is_app(params: dict[str, Any]) -> bool:
    """Return True if the first argument of `tessera work` names a Python app instead of a queue.

    An app looks like `MODULE:APP` or `FILE.py`. If a command or `--agent` is given, the argument is always a
    queue.
    """
    target = params.get("queue") or ""
    return (
        (":" in target or target.endswith(".py"))
        and not params.get("command")
        and params.get("agent") is None
    )


def _is_watched() -> bool:
    """Return True if stderr is a terminal."""
    return sys.stderr is not None and sys.stderr.isatty()


def _stop_starting(*_: object) -> None:
    raise options.Terminated(0)


def _or_app(body: options.Body) -> options.Body:
    """Decorate the `work` command so that it also accepts `MODULE:APP` and `--processes`.

    In both cases, `body` is not called and no store is opened.
    """

    @functools.wraps(body)
    def command(app_queues: tuple[str, ...], processes: int | None, **params: Any) -> None:
        from tessera.worker import monitoring, outages

        ctx = click.get_current_context()  # in a supervised process, `ctx.obj` is the process's number
        if ctx.obj and params["worker"]:
            ctx.params["worker"] = params["worker"] = f"{params['worker']}-{ctx.obj}"
        if threading.current_thread() is threading.main_thread():  # until the worker has started
            previous = signal.signal(signal.SIGTERM, _stop_starting)
            ctx.call_on_close(lambda: signal.signal(signal.SIGTERM, previous))
        if processes and not ctx.obj:
            ctx.with_resource(monitoring.log_to_stderr())
            ctx.exit(_supervise(processes, params, real_runtime()))
        if _is_app(params):
            from tessera.cli.workers.apps import work_on_app

            work_on_app(params["queue"], app_queues, real_runtime())
        elif app_queues:
            raise click.UsageError(
                "--queue applies only to MODULE:APP (a Python app). Otherwise, pass the queue as the first "
                "argument (`tessera work QUEUE`), and add any further queues with --also"
            )
        else:
            ctx.with_resource(monitoring.log_to_stderr(is_watched=_is_watched()))
            monitoring.start()
            body(retrying=functools.partial(outages.when_available, real_runtime()), **params)

    return command


def _supervise(processes: int, params: dict[str, Any], runtime: Runtime) -> int:
    from tessera.cli.workers.processes import WorkerProcesses

    if params["once"] or params["live"]:
        raise click.UsageError("--processes cannot be used with --once or --live")
    stdin = sys.stdin.buffer.read() if params["key_file"] == "-" else b""
    return WorkerProcesses(processes, params["grace"], stdin, runtime).run(drain=params["drain"])


def _must_exist(ctx: click.Context, param: click.Parameter, command: tuple[str, ...]) -> tuple[str, ...]:
    """Validate the COMMAND argument, which is required unless an app or `--agent` takes its place."""
    if not command:
        if ctx.params.get("agent") is None and not _is_app(ctx.params):
            took_program = command_lines.running().rest[-2:] == ["--", ctx.params.get("queue")]
            raise click.MissingParameter(ctx=ctx, param=param, param_hint="'QUEUE'" if took_program else None)
        return command
    if ctx.params.get("agent") is not None:
        raise click.UsageError("specify either a command or --agent, not both", ctx)
    if shutil.which(command[0]) is None:
        problem = f"program {command[0]!r} was not found or is not executable"
        if meant := _runnable(*command):
            problem += f"\nTry: {command_lines.with_arguments(ctx.params['queue'], '--', *meant)}"
        raise click.BadParameter(problem, ctx, param, "COMMAND")
    return command


def _check_addresses(ctx: click.Context, param: click.Parameter, names: tuple[str, ...]) -> tuple[str, ...]:
    from tessera.core.task_addresses import WORKTREE_PREFIX, is_reserved

    if any(map(is_reserved, names)):
        raise click.BadParameter(f"names that start with {WORKTREE_PREFIX!r} are reserved. Choose another")
    return names


def _runnable(program: str, *arguments: str) -> list[str] | None:
    """Return the command that was probably meant, if `program` is a local script or a quoted command line."""
    if shutil.which(f"./{program}"):
        return [f"./{program}", *arguments]
    interpreter = _INTERPRETERS.get(Path(program).suffix)
    if interpreter and os.path.isfile(program):
        return [interpreter, program, *arguments]
    if not arguments and shutil.which(program.partition(" ")[0]):
        return ["sh", "-c", program]
    return None


@click.command()
@click.argument("queue", metavar="QUEUE|MODULE:APP", shell_complete=options.complete_queues)
@click.option("--worker", metavar="NAME", help="The worker's name.  [default: HOST:PID]")
@click.option(
    "--queue",
    "app_queues",
    multiple=True,
    metavar="QUEUE",
    shell_complete=options.complete_queues,
    help="Run only this queue of an app. Repeatable.",
)
@click.option(
    "--also",
    multiple=True,
    metavar="QUEUE",
    shell_complete=options.complete_queues,
    help="Also claim from this queue. Repeatable.",
)
@click.option(
    "--address",
    "addresses",
    multiple=True,
    metavar="NAME",
    callback=_check_addresses,
    help="Also take tasks sent --to NAME. Repeatable.",
)
@options.kinds
@click.option(
    "--effect",
    "effect_classes",
    multiple=True,
    type=options.EFFECT,
    metavar="CLASS",
    help="Claim only this effect class. Repeatable.",
)
@click.option(
    "--parallel",
    type=click.IntRange(min=1),
    default=1,
    metavar="N",
    help="Concurrent tasks.  [default: 1; app: 16]",
)
@click.option(
    "--processes",
    type=click.IntRange(min=1),
    metavar="N",
    help="Run N workers, and replace any that crash.",
)
@click.option(
    "--grace",
    type=options.Seconds(min=0),
    metavar="SECONDS",
    help="Wait after SIGTERM.  [default: 0; app: 60]",
)
@click.option(
    "--timeout",
    type=options.Seconds(min=0.1),
    metavar="TIME",
    help="Time limit per command.",
)
@click.option("--wait", is_flag=True, help="Never exit at a usage limit.")
@click.option("--once", is_flag=True, help="Wait for one task, run it and exit.")
@click.option("--drain", is_flag=True, help="Exit when all tasks have ended, even delayed ones.")
@click.option(
    "--poll",
    "poll_seconds",
    type=options.Seconds(min=0.01),
    default=1,
    show_default=True,
    metavar="SECONDS",
    help="Longest idle wait.",
)
@click.option("--text", is_flag=True, help="Keep stdout as text even if it is JSON.")
@click.option(
    "--context/--no-context",
    default=None,
    help="Add instructions and notes.  [default: for agents]",
)
@click.option("--keep-going", is_flag=True, help="Do not stop after repeated setup failures.")
@click.option("--quiet", is_flag=True, help="Report only failed tasks and lost leases.")
@click.option(
    "--agent",
    metavar="PROGRAM",
    is_eager=True,
    help="Run claude, codex, opencode, gemini or any Agent Client Protocol command in a git worktree.",
)
@click.option("--live", is_flag=True, help="Use one agent session; attach with `tessera open`.")
@click.option(
    "--worktree",
    is_flag=True,
    help="Run COMMAND as an agent, with a prompt on stdin.",
)
@click.option(
    "--resume",
    multiple=True,
    metavar="JSON",
    help="Also resume this [[agents]] block. Repeatable.",
)
@click.option(
    "--repository",
    metavar="DIR",
    default=".",
    show_default=True,
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Git repository for agents.",
)
@options.team_config
@options.sandbox
@options.keep_settings
@click.option("--base", metavar="BRANCH", help="Base of agents' branches.  [default: current]")
@click.option("--prompt", default="", metavar="TEXT", help="Text to put before each agent's task.")
@click.option(
    "--allow",
    multiple=True,
    metavar="RULE",
    help="Let agents do this without asking, such as 'execute make *', 'fetch' or 'all'. Repeatable.",
)
@click.option(
    "--answer-wait",
    type=click.FloatRange(min=0),
    metavar="SECONDS",
    help="How long an agent waits for permission before its task is parked.  [default: 60]",
)
@click.option("--mode", metavar="NAME", help="The agent program's mode, such as acceptEdits.")
@click.option("--model", metavar="NAME", help="The agent's model.")
@click.option(
    "--task-usd",
    type=click.FloatRange(min=0, min_open=True),
    metavar="DOLLARS",
    help="Agent cost limit per task.",
)
@click.option("--task-tokens", type=click.IntRange(min=1), metavar="N", help="Agent token limit per task.")
@click.option(
    "--day-usd",
    type=click.FloatRange(min=0, min_open=True),
    metavar="DOLLARS",
    help="Cost limit per queue and day.",
)
@click.option("--day-tokens", type=click.IntRange(min=1), metavar="N", help="Token limit per queue and day.")
@click.option(
    "--budget",
    multiple=True,
    metavar="[QUEUE.]NAME=N",
    help="Set a queue's day_usd, day_tokens, or total usd or tokens. Repeatable.",
)
@click.option(
    "--account",
    metavar="NAME",
    help="Agents that share this account pause together at its usage limit.  [default: the program's name]",
)
@click.option("--land", is_flag=True, help="Queue finished branches for the merge queue.")
@click.argument("command", metavar="-- COMMAND...", nargs=-1, type=click.UNPROCESSED, callback=_must_exist)
@_or_app
@options.takes_store
def work(
    store: Tessera,
    queue: str,
    worker: str | None,
    kinds: tuple[str, ...],
    effect_classes: tuple[str, ...],
    also: tuple[str, ...],
    addresses: tuple[str, ...],
    command: tuple[str, ...],
    parallel: int,
    poll_seconds: float,
    text: bool,
    context: bool | None,
    keep_going: bool,
    quiet: bool,
    once: bool,
    drain: bool,
    grace: float | None,
    timeout: float | None,
    wait: bool,
    **agent_flags: Any,
) -> None:
    """Run a Python app, a command or an agent for each task in a queue.

    A command reads the task's text or JSON input on stdin, and prints the result. A non-zero exit code fails
    the attempt, with the end of stderr as the error. The command also gets TESSERA_STORE, TESSERA_TASK_ID,
    TESSERA_FENCING_TOKEN, TESSERA_QUEUE, TESSERA_KIND, TESSERA_WORKER, TESSERA_ATTEMPT and TESSERA_LEASE_FILE
    (the lease as JSON).

    MODULE:APP or FILE.py:APP runs a `tessera.App`, by default on its own store.

    SIGTERM or Ctrl-C releases running tasks after --grace; SIGUSR1 lets them finish. A setup failure or an
    unsubmitted result gives exit code 1. A usage limit pauses the worker, and a cost or token limit asks a
    person.

    \b
    Example:
      tessera work jobs -- claude -p
      tessera work pipeline:app --processes 4
      tessera work fixes --agent claude --parallel 4 --land
    """
    from tessera.cli.workers import command_worker
    from tessera.cli.workers.reporter import TerminalReporter
    from tessera.worker import Worker
    from tessera.worker.circuit_breaker import CircuitBreaker
    from tessera.worker.command_handler import GRACE_SECONDS, run_worker, store_environment
    from tessera.worker.reports import log
    from tessera.worker.worker import Shutdown, default_name

    if agent_flags["live"] and (agent_flags["agent"] is None or parallel > 1):
        raise click.UsageError("--live needs --agent, and does not allow --parallel above 1")
    params = click.get_current_context().params
    reporter = TerminalReporter(quiet, log.log)
    queues = (queue, *also)
    if drain and not quiet:
        _mention_pauses(store, queues)
    shutdown = Shutdown(
        finish_seconds=grace or 0,
        is_supervised=bool(click.get_current_context().obj),
        ends_with_terminal=True,
    )
    breaker = None if keep_going or once else CircuitBreaker()
    runtime = options.awake_runtime()
    if agent_flags["agent"] is None and not agent_flags["worktree"]:
        if agent_flags["sandbox"]:
            raise click.UsageError("--sandbox works only in a git worktree: add --worktree or --agent")
        if agent_flags["task_usd"] or agent_flags["task_tokens"]:
            raise click.UsageError(
                "--task-usd and --task-tokens apply only with --worktree or --agent. To limit a plain"
                " command's task, pass --budget-usd or --budget-tokens to `tessera enqueue`"
            )
        has_budget = agent_flags["day_usd"] or agent_flags["day_tokens"] or agent_flags["budget"]
        polling: dict[str, Any] = (
            {"wait_seconds": 0} if has_budget else {}
        )  # a long poll would skip its check
        runner = Worker(
            queues,
            store,
            name=worker,
            parallel=parallel,
            poll_seconds=poll_seconds,
            grace_seconds=GRACE_SECONDS + 1,
            **polling,
            listener=reporter,
            effect_classes=effect_classes or None,
            addresses=addresses,
            runtime=runtime,
        )
        if has_budget:
            command_worker.enforce_budgets(
                runner, store, queues, agent_flags, worker or default_name(), poll_seconds, runtime
            )
        command_worker.run(runner, store, params, shutdown, breaker, runtime, is_watched=_is_watched())
    elif context is False:
        raise click.UsageError("--no-context applies only to a plain command, not with --agent or --worktree")
    elif timeout:
        raise click.UsageError(
            "--timeout applies only to a plain command. For agents, set timeout_seconds in swarm.toml"
        )
    else:
        from tessera.cli.workers import worker_spec
        from tessera.team.supervisor.workers import agent_worker

        spec = worker_spec.for_agents(
            worker_spec.AgentFlags(**agent_flags),
            worker or default_name(),
            queues,
            command,
            parallel=parallel,
            effect_classes=effect_classes,
            addresses=addresses,
            poll_seconds=poll_seconds,
        )
        env = store_environment(str(params["url"]), params["key_file"])
        with agent_worker(
            spec, store, env, log.warning, runtime, reporter, kinds=kinds, breaker=breaker, drain=drain
        ) as runner:
            run_worker(runner, shutdown, once=once, drain=drain)
    if reporter.result_lost:
        raise click.exceptions.Exit(1)


def _mention_pauses(store: Tessera, queues: tuple[str, ...]) -> None:
    """Explain why the worker will be idle, if one of its queues is paused."""
    with suppress(TesseraError):  # the worker reports these
        for queue in store.queues():
            if queue.paused and queue.name in queues:
                click.echo(
                    f"Queue {queue.name} is paused. Waiting for: tessera queues resume {queue.name}", err=True
                )
