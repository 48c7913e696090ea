"""`tessera replay`: check a store's unfinished tasks against an app's code.

A replay runs a durable task's function again while its recorded steps return their results. A problem is a
task that would then stop or break, and a doubt is one that would continue, but possibly differently.
"""

from __future__ import annotations

import os
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, redirect_stdout
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click
from click.core import ParameterSource

from tessera.cli.common import options
from tessera.core.grouping import group_by

if TYPE_CHECKING:
    from tessera.core.runtime import Runtime
    from tessera.durable import App
    from tessera.durable.deploying.dry_run import Doubted, Problem
    from tessera.library import Tessera

Finding = TypeVar("Finding", "Problem", "Doubted")
TASKS_PER_PROGRESS_LINE: Final = 500
TASKS_SHOWN_PER_REASON_MAX: Final = 10
_ON_CHANGE: Final = {
    "reuse": "reuse_changed=True: any changed step keeps its recorded result",
    "rerun": "rerun_changed=True: any changed step runs again",
}


@click.command()
@click.argument("address", metavar="MODULE:APP")
@click.option(
    "--queue", "queues", multiple=True, metavar="NAME", help="Check this queue. Default: all of the app's."
)
@click.option(
    "--timeout",
    type=options.Seconds(min=0, min_open=True),
    default=30,
    show_default=True,
    help="The time limit for each task.",
)
@options.prints
@options.key_file
@options.takes_url
def replay(
    url: str, emit: Any, address: str, queues: tuple[str, ...], timeout: float, key_file: str | None
) -> None:
    """Replay unfinished tasks against an app's code, and list those that would break.

    Run this before a deployment. No step runs and nothing is written to the store, but the code between the
    recorded steps does run. For a task without recorded steps, only its name and input are checked.

    Uses the app's own store unless you pass --store. Exits with 1 if a task would stop, break, or could not
    be checked. Before you upgrade Tessera, run the new version's command on a restored backup.

    \b
    Example:
      tessera replay pipeline:app
      tessera replay pipeline:app --json
    """
    from tessera.cli.workers.apps import load_app
    from tessera.core.runtime import real_runtime

    ctx = click.get_current_context()
    source = ctx.get_parameter_source("url")
    is_given = source is ParameterSource.COMMANDLINE or ctx.find_root().params.get("store")
    if is_given:  # for code that opens the default store itself
        os.environ["TESSERA_STORE"] = url
    with redirect_stdout(sys.stderr):  # the app may print
        app = load_app(address)
        where, key = (url, None) if is_given else (app._connection.given, app._connection.key)
        key = options.read_key(key_file) if key_file else key
        with _read_only(where, key, real_runtime()) as store, app.using(store):
            total, problems, doubts = _check(app, queues, timeout)
    if options.wants_json():
        emit({"tasks": total, "problems": problems, "doubts": doubts})
    else:
        _show(total, problems, doubts)
    if problems:
        raise click.exceptions.Exit(1)


@contextmanager
def _read_only(where: Any, key: str | None, runtime: Runtime) -> Iterator[Tessera]:
    """Open a store so that it rejects writes. `where` is an open store, a URL, or None for the default."""
    from tessera.core.locations.store_urls import is_d1, is_service, resolve_store_url
    from tessera.durable.deploying.dry_run import ReadOnlyTransport
    from tessera.library import Tessera
    from tessera.opening import existing, open_for_command

    # Used as the runtime's crash point hook, which a migration calls once it has written its changes.
    def refuse_upgrade(point: str) -> None:
        if point == "migrate.written" and not is_d1(url):  # only D1 has committed by then
            raise click.ClickException(
                "the store is empty or belongs to an older version of Tessera, and this command does not "
                "upgrade it. Restore a backup to another place, upgrade that copy by running `tessera status "
                "--store COPY`, and pass it as --store"
            )

    if isinstance(where, Tessera):
        yield Tessera(ReadOnlyTransport((where.as_key(key) if key else where).door))
        return
    url = resolve_store_url(where)
    if not is_service(url):
        existing(url)
    with open_for_command(url, key=key, runtime=replace(runtime, crash_point=refuse_upgrade)) as store:
        yield Tessera(ReadOnlyTransport(store.door))


def _check(app: App, queues: tuple[str, ...], timeout: float) -> tuple[int, list[Problem], list[Doubted]]:
    from tessera.durable.deploying.dry_run import DryRun, unfinished
    from tessera.durable.running.self_check import check_python
    from tessera.worker import Unfit

    try:
        check_python()
        for declared in app._declarations.values():
            declared.parameters.check()
    except (TypeError, Unfit) as error:
        raise click.ClickException(str(error)) from error
    tasks = unfinished(
        app.store, queues or [queue.name for queue in app.store.queues() if queue.name in app.queues]
    )
    for kind, count in Counter(task.kind for task in tasks).items():
        if kind in app._declarations and (effect := _ON_CHANGE.get(app._declarations[kind].on_change)):
            options.hint(f"{kind} ({count:,} unfinished) has {effect}.")
    problems = []
    doubts = []
    with closing(DryRun(app, timeout)) as run:
        for number, task in enumerate(tasks, 1):
            if problem := run.check(task):
                problems.append(problem)
            doubts += run.doubts(task)
            if number % TASKS_PER_PROGRESS_LINE == 0:
                options.hint(f"Checked {number:,} of {len(tasks):,} tasks")
    return len(tasks), problems, doubts


def _show(total: int, problems: list[Problem], doubts: list[Doubted]) -> None:
    for group in _grouped(doubts):
        _show_group(f"Doubt about {group[0].kind}", group)
    for broken in _grouped(problems):
        _show_group(broken[0].kind, broken, f"Next: {broken[0].next_step}")
    unchecked = sum(finding.code == "not_checked" for finding in problems)
    summary = f"{len(problems) - unchecked:,} of {total:,} unfinished tasks would break."
    if unchecked:
        summary += f" {unchecked:,} could not be checked."
    if doubted := {finding.task_id for finding in doubts} - {finding.task_id for finding in problems}:
        summary += f" {len(doubted):,} would continue with doubts."
    click.echo(summary)


def _grouped(findings: list[Finding]) -> list[list[Finding]]:
    return list(group_by(findings, lambda finding: (finding.kind, finding.reason)).values())


def _show_group(subject: str, group: Sequence[Problem | Doubted], *advice: str) -> None:
    from tessera.cli.common.text_layout import Text, write

    lines = [f"{finding.title} ({finding.task_id})" for finding in group[:TASKS_SHOWN_PER_REASON_MAX]]
    if more := len(group) - len(lines):
        lines.append(f"and {more:,} more, which --json lists")
    write(Text("\n  ".join([f"{subject}: {group[0].reason}", *lines, *advice]) + "\n"))
