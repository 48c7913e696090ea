"""Commands for a lease's lifecycle: claim, heartbeat, submit, split, park, resume and release.

A lease is a worker's exclusive right to a task until a deadline, and its fencing token is the number that
identifies it. To split is to create child tasks and wait for them. To park is to wait for a person's input.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result as text or
JSON. `options.lease` adds the arguments `task_id` and `fencing_token`.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import click

from tessera import models
from tessera.cli.common import answers, options
from tessera.core.errors import InvalidState, TesseraError
from tessera.core.limits import WORKER_CHARS_MAX
from tessera.core.states import state_word

if TYPE_CHECKING:
    from tessera.library import Tessera

PARTS: Final = (
    "brief", "children", "dependencies", "inputs", "instructions", "notes", "questions", "checkpoint",
)  # fmt: skip


@click.command()
@options.queues
@click.option(
    "--worker", metavar="NAME", help="The worker's name, as shown in the event log. Default: HOST:PID."
)
@options.kinds
@click.option(
    "--effect",
    "effect_classes",
    multiple=True,
    type=options.EFFECT,
    help="Claim only tasks of this effect class. Repeatable.",
)
@click.option(
    "--as",
    "addresses",
    multiple=True,
    metavar="NAME",
    help="Also claim tasks for this agent or program, and none that it sent. Repeatable.",
)
@click.option("--limit", type=int, metavar="N", help="Claim up to N tasks (at most 100) and print a list.")
@click.option(
    "--wait",
    "wait_seconds",
    type=options.Seconds(min=0, max=30),
    default=0,
    metavar="SECONDS",
    help="How long to wait for a task. Default: 0.",
)
@click.option(
    "--idempotency-key", metavar="KEY", help="Repeating a key returns the same lease while it is live."
)
@click.option(
    "--handover", is_flag=True, help="Include instructions, notes, answers and the last checkpoint."
)
@options.prints
@options.takes_store
def claim(
    store: Tessera, emit: Any, queues: tuple[str, ...], worker: str | None, limit: int | None, **request: Any
) -> None:
    """Lease the next task from one or more queues.

    Use this to write your own worker. `tessera work` claims tasks, extends their leases and submits their
    results for you.

    A lease is the exclusive right to work on a task until a deadline. The command prints the task and a
    fencing token, a number that identifies your lease. Pass that token to `heartbeat`, `submit`, `split`,
    `park` and `release`.

    If no task is ready, the command prints when to try again and exits with code 0. If you name several
    queues, each gets a share of the claims in proportion to its weight setting.

    \b
    Example:
      tessera claim jobs
      tessera claim builds --worker w1 --kind compile --wait 20 --json
      tessera claim builds tests --worker w1 --limit 10
    """
    if worker is None:
        import platform

        # The lease outlives this command, so it is named after the calling shell or script.
        worker = f"{platform.node()}:{os.getppid()}"[:WORKER_CHARS_MAX]
    request = options.given(**request)
    response: models.Lease | models.Leases | models.Empty
    if limit is None:
        response = store.claim_or_wait(queues, worker, **request)
    else:
        response = store.claim_batch_or_wait(queues, worker, limit, **request)
    if isinstance(response, models.Empty):
        nothing: dict[str, object] = {"lease": None} if limit is None else {"leases": []}
        emit(response, wire={**nothing, "retry_after_seconds": response.retry_after_seconds})
        _explain_empty(store, queues)
    else:
        emit(response)


def _explain_empty(store: Tessera, queues: Sequence[str]) -> None:
    """Explain on stderr why a claim found no task although tasks are ready.

    A ready task may be blocked by a concurrency or rate limit. It may also need a permission that the API key
    lacks, such as `write-repo`.
    """
    from tessera.cli.queues.limits import held_back

    for queue in queues:
        try:
            backlog = store.backlog(queue)
        except TesseraError:
            return  # it is only a hint
        if backlog.held_back:
            click.echo(f"{queue}: {held_back(backlog.held_back)}: tessera limits show {queue}", err=True)
        for effect, count in (backlog.needs_effects or {}).items():
            tasks = "1 task needs" if count == 1 else f"{count} tasks need"
            click.echo(f"{queue}: {tasks} {effect}, which this key does not hold", err=True)


@click.command()
@options.lease
@click.option("--progress", metavar="TEXT", help="A one-line status, shown in task lists.")
@click.option("--fraction", type=float, metavar="0..1", help="The completed share of the work.")
@click.option(
    "--checkpoint",
    type=options.DOCUMENT,
    metavar="JSON",
    help="State from which the next attempt can resume. Accepts @FILE or -.",
)
@click.option("--renew", is_flag=True, help="Get a new lease and token, to work past the hard deadline.")
@options.prints
@options.takes_store
def heartbeat(store: Tessera, emit: Any, task_id: str, fencing_token: int, **progress: Any) -> None:
    """Extend a lease and report progress.

    Heartbeats cannot extend a lease beyond the queue's maximum lease length. To work longer, use --renew,
    which starts a new lease with a new token.

    \b
    Example:
      tessera heartbeat t_0198c2 1 --progress "page 12 of 30" --fraction 0.4
      tessera heartbeat t_0198c2 1 --renew --checkpoint '{"page": 12}'
    """
    emit(store.heartbeat(task_id, fencing_token, **progress))


@click.command()
@options.lease
@click.argument("part", type=click.Choice(PARTS))
@click.option("--first", type=int, default=0, metavar="N", help="The byte offset to start at. Default: 0.")
@click.option("--length", type=int, default=4096, show_default=True, help="Bytes to read, at most 65536.")
@options.prints
@options.takes_store
def read_lease(
    store: Tessera, emit: Any, task_id: str, fencing_token: int, part: str, first: int, length: int
) -> None:
    """Read a claimed task's input or related data in chunks.

    Use this when the data is too large to read in one piece. Name the part to read: for example `brief` (the
    task's input) or `children` (the results of its child tasks). --first and --length select a range of
    bytes.

    \b
    Example:
      tessera read-lease t_0198c2 1 children --first 4096
    """
    emit(store.read_lease(task_id, fencing_token, part, first, length))


@click.command()
@options.lease
@click.argument("output", type=options.DOCUMENT, required=False, default="null")
@click.option(
    "--idempotency-key",
    metavar="KEY",
    help='Repeating a key returns the first receipt. Default: "TASK:TOKEN".',
)
@click.option(
    "--failed", is_flag=True, help="Report a failure. The task is retried until it runs out of attempts."
)
@click.option("--error", metavar="TEXT", help="The error message. Requires --failed.")
@click.option("--no-retry", is_flag=True, help="Fail the task permanently. Requires --failed.")
@options.prints
@options.takes_store
@click.pass_context
def submit(
    ctx: click.Context,
    store: Tessera,
    emit: Any,
    task_id: str,
    fencing_token: int,
    output: Any,
    idempotency_key: str | None,
    failed: bool,
    error: str | None,
    no_retry: bool,
) -> None:
    """Submit a task's result.

    OUTPUT is JSON, @FILE, or - for standard input.

    \b
    Example:
      tessera submit t_0198c2 1 '{"pages": 12}'
      tessera submit t_0198c2 1 --failed --error "compiler crashed"
    """
    omitted = ctx.get_parameter_source("output") is click.core.ParameterSource.DEFAULT
    if error is not None and not failed:
        raise click.UsageError("--error requires --failed", ctx)
    if no_retry and not failed:
        raise click.UsageError("--no-retry requires --failed", ctx)
    if omitted and not failed:
        raise click.UsageError("OUTPUT is missing; if the task has no result, pass null as OUTPUT", ctx)
    key = idempotency_key or f"{task_id}:{fencing_token}"
    emit(store.submit(task_id, fencing_token, output, key, ok=not failed, error=error, retry=not no_retry))


@click.command()
@options.lease
@click.argument("children", type=options.DOCUMENT)
@options.prints
@options.takes_store
def split(store: Tessera, emit: Any, task_id: str, fencing_token: int, children: Any) -> None:
    """Split a task into up to 100 child tasks.

    The command returns immediately, and the task waits until its children finish. For more children, use
    `tessera fan-out`.

    CHILDREN is a JSON list, @FILE, or - for standard input. Each child is an object whose `brief` field holds
    its input. The fields `kind`, `queue`, `priority` and `effect_class` (allowed side effects) default to the
    parent's. A child may also have a `task_id`, and an `after` list with the indexes of earlier children to
    wait for.

    \b
    Example:
      tessera split t_0198c2 1 '[{"brief": {"part": 1}}, {"brief": {"part": 2}, "after": [0]}]'
    """
    emit(models.Children(store.split(task_id, fencing_token, _require_list(children))))


@click.command()
@options.lease
@click.argument("children", type=options.DOCUMENT)
@options.prints
@options.takes_store
def fan_out(store: Tessera, emit: Any, task_id: str, fencing_token: int, children: Any) -> None:
    """Split a task into up to 10,000 child tasks.

    Use `tessera split` unless the task has more than 100 children. CHILDREN is a JSON list, @FILE, or -
    for standard input, in the same format as for `tessera split`. Read the children's outputs with `tessera
    tasks children`.

    \b
    Example:
      tessera fan-out t_0198c2 1 '[{"brief": {"part": 1}}, {"brief": {"part": 2}}]'
    """
    emit(models.Children(store.fan_out(task_id, fencing_token, _require_list(children))))


def _require_list(children: Any) -> list[Any]:
    if not isinstance(children, list):
        raise click.BadParameter("not a JSON list", param_hint="'CHILDREN'")
    return children


@click.command()
@options.lease
@click.argument("reason")
@click.option(
    "--resume-within",
    type=options.SECONDS,
    metavar="SECONDS",
    help='Resume automatically after this long, with the input {"timed_out": true}.',
)
@click.option(
    "--input-schema",
    type=options.DOCUMENT,
    metavar="JSON",
    help="A JSON Schema that the input must satisfy. Accepts @FILE or -.",
)
@options.prints
@options.takes_store
def park(store: Tessera, emit: Any, task_id: str, fencing_token: int, reason: str, **settings: Any) -> None:
    """Suspend a task until it receives input.

    Ends the lease without counting a failure. REASON is the question to answer with `tessera answer`.

    \b
    Example:
      tessera park t_0198c2 1 "which licence?" --resume-within 86400
    """
    emit(store.park(task_id, fencing_token, reason, **options.given(**settings)))


@click.command()
@options.task
@click.argument("input", type=answers.ANSWER)
@click.option(
    "--park", type=int, metavar="N", help="Fail unless this is the Nth time that the task is parked."
)
@options.prints
@options.takes_store
def resume(store: Tessera, emit: Any, task_id: str, input: Any, park: int | None) -> None:
    """Give a waiting task the input that it asked for with `park`.

    INPUT is JSON, @FILE, or - for standard input. A task can ask for input several times. To avoid answering
    the wrong request, pass its number: --park 1 answers only the task's first request.

    This is a lower-level form of `tessera answer`, which answers every kind of question. To resume a queue,
    use `tessera queues resume`.

    \b
    Example:
      tessera resume t_0198c2 '{"licence": "Apache-2.0"}' --park 1
    """
    from tessera.cli.common.user_decisions import require_right_to_resume

    require_right_to_resume(store, task_id)
    value = answers.resolve(
        input,
        lambda: (question for question in store.questions(task_id, open=True).questions if question.park),
    )
    try:
        task = store.resume(task_id, value, park)
    except InvalidState:
        with suppress(TesseraError):  # the task's retry may be in a queue that this key cannot read
            latest = store.task(task_id, follow=True).task_id
            if latest != task_id:
                options.hint(
                    f"The task was requeued. To answer its successor: tessera answer {latest} ANSWER"
                )
        raise
    options.report(
        emit,
        task,
        f"{task.task_id}: {state_word(task.state)}. Follow it: tessera logs {task.task_id} --follow",
    )


@click.command()
@options.lease
@click.option(
    "--delay",
    "delay_seconds",
    type=options.SECONDS,
    default=0,
    metavar="SECONDS",
    help="Wait this long before the task can be claimed again. Default: 0.",
)
@click.option(
    "--pause",
    "pause_seconds",
    type=options.SECONDS,
    default=0,
    metavar="SECONDS",
    help="Also keep tasks that use the same resources from starting for this long.",
)
@click.option(
    "--resource", metavar="NAME", help="Pause only this resource. Default: the task's resources, or its kind."
)
@options.prints
@options.takes_store
def release(
    store: Tessera, emit: Any, task_id: str, fencing_token: int, delay_seconds: float, **pause: Any
) -> None:
    """Return a claimed task to its queue without counting a failure.

    After a provider's rate limit error, use --pause to hold back other tasks that use the same provider.

    \b
    Example:
      tessera release t_0198c2 1 --delay 60
      tessera release t_0198c2 1 --pause 90 --resource account:acme
    """
    emit(store.release(task_id, fencing_token, delay_seconds, **pause))
