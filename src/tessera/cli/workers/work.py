"""`tessera work`: claim, run a program, hand in what came of it, again and again."""

from __future__ import annotations

import shutil
import signal
import sys
import threading
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera


def _must_exist(ctx: click.Context, param: click.Parameter, command: tuple[str, ...]) -> tuple[str, ...]:
    if not command:
        if ctx.params.get("agent") is None:
            raise click.MissingParameter(ctx=ctx, param=param)
        return command
    if ctx.params.get("agent") is not None:
        raise click.UsageError("name a command or an --agent, not both", ctx)
    if shutil.which(command[0]) is None:
        raise click.BadParameter(f"there is no program {command[0]!r}", ctx, param, "COMMAND")
    return command


@click.command()
@options.queue
@options.worker
@click.option(
    "--also",
    multiple=True,
    metavar="QUEUE",
    shell_complete=options.complete_queues,
    help="Take tasks of this queue too. Repeatable.",
)
@options.kinds
@click.option(
    "--effect",
    "effect_classes",
    multiple=True,
    type=options.EFFECT,
    help="Take only tasks of this effect class. Repeatable.  [default: all that the key holds]",
)
@click.option(
    "--parallel",
    type=click.IntRange(min=1),
    default=1,
    show_default=True,
    metavar="N",
    help="How many commands to run at once.",
)
@click.option("--once", is_flag=True, help="Wait for a task, carry it, then end.")
@click.option("--drain", is_flag=True, help="End when nothing of the queue is ready, leased or waiting.")
@click.option(
    "--poll",
    "poll_seconds",
    type=options.Seconds(min=0.01),
    default=1,
    show_default=True,
    metavar="SECONDS",
    help="Longest wait between two claims that find nothing.",
)
@click.option("--text", is_flag=True, help="The output is the text that the command prints, not JSON.")
@click.option(
    "--keep-going", is_flag=True, help="Fail every task that the command fails for, however many there are."
)
@click.option("--quiet", is_flag=True, help="Say nothing about tasks that went as they should.")
@click.option(
    "--agent",
    metavar="PROGRAM",
    is_eager=True,
    help="An agent for each task: claude, codex, opencode, gemini, or any command line that speaks"
    " the Agent Client Protocol.",
)
@click.option(
    "--live", is_flag=True, help="One session of the agent for all tasks, in a terminal: see `tessera open`."
)
@click.option(
    "--worktree",
    is_flag=True,
    help="Run the command as an agent: on a branch, with a prompt on standard input.",
)
@click.option(
    "--resume",
    multiple=True,
    metavar="JSON",
    help="Agents: go on with the conversations of these [[agents]] too. Repeatable.",
)
@click.option(
    "--repository",
    metavar="FOLDER",
    default=".",
    show_default=True,
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Agents: the git repository that they work on.",
)
@click.option(
    "--base", metavar="BRANCH", help="Agents: where their branches begin.  [default: what is checked out]"
)
@click.option("--prompt", default="", metavar="TEXT", help="Agents: what each is told before its task.")
@click.option(
    "--allow",
    multiple=True,
    metavar="RULE",
    help="Agents: what needs no answer of a person, such as 'execute make *', 'fetch' or 'all'. Repeatable.",
)
@click.option("--mode", metavar="NAME", help="Agents: the program's own mode, such as acceptEdits.")
@click.option(
    "--task-usd",
    type=click.FloatRange(min=0, min_open=True),
    metavar="DOLLARS",
    help="Agents: what a task may cost before a person is asked.",
)
@click.option("--task-tokens", type=click.IntRange(min=1), metavar="N", help="Agents: the same in tokens.")
@click.option(
    "--day-usd",
    type=click.FloatRange(min=0, min_open=True),
    metavar="DOLLARS",
    help="Agents: what the queue's tasks may cost in a day before a person is asked.",
)
@click.option("--day-tokens", type=click.IntRange(min=1), metavar="N", help="Agents: the same in tokens.")
@click.option(
    "--budget",
    multiple=True,
    metavar="[QUEUE.]NAME=N",
    help="Agents: a bound of a queue: day_usd, day_tokens, or usd and tokens for all days. Repeatable.",
)
@click.option(
    "--account",
    metavar="NAME",
    help="Agents: the account that they use. At its limit all agents of that name pause."
    "  [default: the program's name]",
)
@click.option("--land", is_flag=True, help="Agents: have finished branches merged by `tessera land`.")
@click.argument("command", metavar="-- COMMAND...", nargs=-1, type=click.UNPROCESSED, callback=_must_exist)
@options.takes_store
def work(
    store: Tessera,
    queue: str,
    worker: str,
    kinds: tuple[str, ...],
    effect_classes: tuple[str, ...],
    also: tuple[str, ...],
    command: tuple[str, ...],
    parallel: int,
    poll_seconds: float,
    text: bool,
    keep_going: bool,
    quiet: bool,
    once: bool,
    drain: bool,
    **agents: Any,
) -> None:
    """Run a command, or an agent, for each task of a queue, with heartbeats meanwhile.

    The brief comes on the command's standard input as JSON. Exit code 0 with one JSON document on its
    standard output (or nothing, which hands in null) is success. Any other exit code fails the task, and the
    last 8 KiB of its standard error say why, or of its standard output if that is empty; so does output that
    is no JSON or over the limit.

    With --text the output is what the command prints, as one JSON string without the line breaks at its end.
    Of `claude -p --output-format json` and `codex exec --json` it is the agent's answer. What such a run has
    used and cost is noted as a model job, with --text or without: see `tessera jobs list`.

    The worker stops with exit code 1 when its own set-up makes the command fail for task after task: output
    that is no JSON without --text, a program that is not found (exit code 127) or may not be run (126), an
    agent that reaches no model. It stops after three such failures if no task has succeeded yet, and these
    tasks are given back without a failure; later after ten in a row. --keep-going and --once fail the tasks.

    Its environment has TESSERA_STORE, TESSERA_TASK_ID, TESSERA_FENCING_TOKEN, TESSERA_QUEUE, TESSERA_KIND,
    TESSERA_WORKER and TESSERA_ATTEMPT; the file that TESSERA_LEASE_FILE names holds the whole lease as JSON
    (children, dependencies, inputs). With these it may split, park, release or submit by itself.

    A command that runs longer than the queue's --lease-seconds goes on under a new lease if it has printed
    something, or told its progress, since the last one began. The file then holds the new lease.

    It runs in a process group of its own. The group ends with it, and with this process, even if that is
    killed. When the lease is lost, the group is
    terminated (killed after 5 seconds) and the work goes on with the next task.

    SIGTERM or Ctrl-C: no more claims; what runs is terminated the same way, its leases are released without
    a failure, and the exit code is 0. A result that the store does not take is kept and tried again for as
    long as its lease lives; if it is lost, the exit code is 1. A second signal ends all of that at once; a
    third ends this process. SIGUSR1: no more claims, and what runs comes to its end.

    With --agent each task gets an agent program in a git worktree and on a branch of its own. The output has
    its last words, its branch, commits and diff. What it may not do by the rules becomes a question to a
    person; the task waits, and the conversation goes on with the answer. When the account has reached a
    limit, no task fails: all agents that use it pause until the limit ends.

    \b
    Example:
      tessera work builds --worker w1 --parallel 4 -- ./compile.sh --fast
      tessera work review --worker w1 --text -- claude -p "Review the pull request that is named here."
      tessera work fixes --worker a1 --agent claude --parallel 4 --land
      tessera work notes --worker w2 --drain -- jq '{length: (.text | length)}'
    """
    from tessera.core.errors import TesseraError
    from tessera.core.temporary_folders import sweep
    from tessera.worker import Unfit, Worker
    from tessera.worker.circuit_breaker import CircuitBreaker
    from tessera.worker.command_handler import GRACE_SECONDS, Carry, Lines
    from tessera.worker.program import FOLDERS

    if agents["live"] and (agents["agent"] is None or parallel > 1):
        raise click.UsageError("--live is one session of an --agent: start a worker for each")
    sweep(FOLDERS)
    given = click.get_current_context().params
    lines, queues = Lines(quiet), [queue, *also]
    swarm = Worker(
        queues,
        store,
        name=worker,
        parallel=parallel,
        poll_seconds=poll_seconds,
        grace_seconds=GRACE_SECONDS + 1,
        listener=lines,
        effect_classes=effect_classes or None,
        **options.given(wait_seconds=0 if agents["live"] else None),  # a session may not stay idle
    )
    env = _env(str(given["url"]), given["key_file"])
    breaker = None if keep_going or once else CircuitBreaker()
    with ExitStack() as stack:
        if agents["agent"] is None and not agents["worktree"]:
            swarm.handles(*kinds)(Carry(command, env, text=text, breaker=breaker))
        else:
            from tessera.cli.workers.work_in_worktrees import Options, handler_for

            handler, may_claim = stack.enter_context(
                handler_for(
                    Options(**agents),
                    store,
                    queues,
                    worker,
                    env,
                    command=command,
                    breaker=breaker,
                    poll_seconds=poll_seconds,
                )
            )
            swarm.handles(*kinds)(handler if agents["agent"] is None else lines.of_agent(handler))
            swarm.ask_before_claims(may_claim)
        if threading.current_thread() is threading.main_thread():
            former = signal.signal(signal.SIGUSR1, lambda *_: swarm.finish() or sys.exit(0))
            stack.callback(signal.signal, signal.SIGUSR1, former)
        try:
            swarm.run(once=once, drain=drain)
        except Unfit as unfit:
            cause = unfit.__cause__  # which has the code
            raise cause if isinstance(cause, TesseraError) else TesseraError(str(unfit)) from unfit
    if lines.result_lost:
        raise click.exceptions.Exit(1)


def _env(url: str, key_file: str | None) -> dict[str, str]:
    """How a command finds the same store with the same rights, though it may change its directory."""
    env = {"TESSERA_STORE": url if "://" in url else str(Path(url).absolute())}
    return env if key_file is None else {**env, "TESSERA_KEY_FILE": str(Path(key_file).absolute())}
