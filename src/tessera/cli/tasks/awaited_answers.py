"""`tessera enqueue --wait`: wait for new tasks, say why they have not ended, and print their answers."""

from __future__ import annotations

import math
from typing import Any, Final

import click
from msgspec.structs import replace

from tessera.api.results import TaskResult, result_of
from tessera.cli.common import answer_text, options, text_layout
from tessera.cli.common.command_lines import command
from tessera.cli.tasks.waiting_hints import blocking_question, describe_blockage, why_unfinished
from tessera.core.canonical_json import json_text
from tessera.core.limits import SECOND_US
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED_STATES
from tessera.core.text.safe_text import visible
from tessera.library import Tessera
from tessera.models import TaskView

REASON_SECONDS: Final = 2  # between checks of why a task waits; an idle worker claims it sooner
INTERRUPTED: Final = 130  # the shells' exit code for Ctrl-C


def print_answers(
    store: Tessera, emit: Any, queue: str, task_ids: list[str], timeout: float | None, runtime: Runtime
) -> None:
    """Print each task's answer in order. Exit with an error code unless all of them are done."""
    until_us = math.inf if timeout is None else runtime.elapsed_us() + timeout * SECOND_US
    is_single = len(task_ids) == 1
    wait_command = command("tasks", "wait", task_ids[0]) if is_single else command("results", queue)
    reassurance = f"Nothing was cancelled. For the answer: {wait_command}"
    has_failed = False
    try:
        if is_single:
            click.echo(f"Added {task_ids[0]}.", err=True)
        for task_id in task_ids:
            task = _awaited(store, task_id, until_us, runtime)
            if task.state not in ENDED_STATES:
                click.echo(f"Stopped waiting after {timeout:g} s. {reassurance}", err=True)
                raise click.exceptions.Exit(1)
            result = _result(store, task)
            _print(result, emit, with_title=not is_single)
            has_failed |= result.state != "done" or result.error is not None
    except KeyboardInterrupt:
        click.echo(f"\nStopped waiting. {reassurance}", err=True)
        raise click.exceptions.Exit(INTERRUPTED) from None
    if has_failed:
        raise click.exceptions.Exit(1)


def _awaited(store: Tessera, task_id: str, until_us: float, runtime: Runtime) -> TaskView:
    """Return the task, or the one that replaced it, once it has ended or the time is up."""
    reported = None
    while True:
        left = max(0, until_us - runtime.elapsed_us()) / SECOND_US
        task = store.task(task_id, wait_seconds=min(left, REASON_SECONDS), follow=True)
        if task.state in ENDED_STATES:
            return task
        if question := blocking_question(store, task):
            click.echo(describe_blockage(question), err=True)
            raise click.exceptions.Exit(1)
        reason = why_unfinished(store, task)
        if reason != reported:
            click.echo(f"Waiting, because {visible(reason)}", err=True)
            reported = reason
        if left <= REASON_SECONDS:
            return task


def _result(store: Tessera, task: TaskView) -> TaskResult:
    result = result_of(task, None, store.results(task.task_id))
    return replace(result, title=store.handover(task.task_id).title)


def _print(result: TaskResult, emit: Any, *, with_title: bool) -> None:
    error = visible(redact(result.error or "", json_text(result.brief)))
    if options.wants_json():
        emit(result)
    elif result.state == "cancelled":
        click.echo(f"{result.task_id} was cancelled: {error}", err=True)
    elif result.state == "dead" or error:
        click.echo(f"{result.task_id} failed: {error}", err=True)
        click.echo(f"Retry: {command('retry', result.task_id)}", err=True)
    else:
        answer = "" if result.output is None else text_layout.flowed(answer_text.whole(result.output))
        click.echo(f"== {visible(result.title)}\n{answer}\n" if with_title else answer)
