"""The `enqueue-batch`, `submit-batch` and `heartbeat-batch` commands.

A fencing token is the number that identifies a worker's lease on a task. The file also has the output of
`tessera jobs`, where a job is a recorded LLM call.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

import click
from msgspec import Struct

from tessera import models
from tessera.cli.common import options, text_layout
from tessera.cli.common.text_layout import Renderable, Text, view
from tessera.cli.tasks.file_options import Reading, file_options
from tessera.core.batch_outcomes import with_problems
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import HEARTBEATS_PER_BATCH_MAX
from tessera.core.states import state_word
from tessera.core.timestamps import moment

if TYPE_CHECKING:
    from tessera.library import Tessera

REFUSED: Final = "refused"


@click.command()
@click.argument("name", metavar="FILE")
@click.option(
    "--queue", shell_complete=options.complete_queues, help="The queue for tasks that do not specify one."
)
@click.option("--kind", help="The kind for tasks that do not specify one.")
@click.option(
    "--effect",
    "effect_class",
    type=options.EFFECT,
    help="The effect class for tasks that do not specify one.",
)
@file_options
@options.prints
@options.takes_store
def enqueue_batch(
    store: Tessera,
    emit: Any,
    name: str,
    **fields: Any,
) -> None:
    """Add tasks from a JSON, CSV or .xlsx file or a plan, and print their ids in order.

    Use this for a file that sets each task's queue or other fields. Otherwise, use `tessera enqueue --file`.

    FILE (or @FILE, or - for standard input) contains JSON objects, one after another or in an array. It can
    also be a sheet with one task per row. Up to 1,000 tasks are stored atomically. Larger files are stored
    in batches.

    \b
    A task's fields (see `tessera enqueue --help`):
      required   queue, kind, brief (the task's input)
      optional   effect_class (allowed side effects), priority, task_id,
                 needs, after, delay_seconds, traceparent
      JSON only  title, unique_key, uses (a list of resources),
                 alone (a list of locks), cancel_after_seconds, labels

    In a sheet, all other columns become the brief. To wait for an earlier task, put its task_id in needs if
    it must succeed, or in after if it only has to end. These two count only if there is a task_id column. A
    column depends_on is the same as needs.

    --queue, --kind and --effect set defaults. With any of these options, a JSON object may omit `brief`. The
    brief is then built from all keys except the required and optional fields above.

    FILE can also be a plan in any format that `tessera up` reads, such as a Markdown checklist or a Jira
    export. A plan requires --queue. Each open item becomes a task with its dependencies and the brief {"do":
    TEXT}, plus any fields from the export. If FILE lists GitHub issues and you pass --kind, each issue is
    used as a brief unchanged.

    \b
    Example:
      tessera enqueue-batch tasks.jsonl
      tessera enqueue-batch tasks.csv
      tessera enqueue-batch threads.csv --queue mail --kind summarise
      tessera enqueue-batch tasks.md --queue work --dry-run
      jq '{queue: "builds", kind: "compile", brief: .}' targets.json | tessera enqueue-batch -
    """
    from tessera.cli.tasks.file_import import FileImport

    reading = Reading.taken_from(fields)
    FileImport(store, emit, name, options.given(**fields), reading).run()


@click.command()
@click.argument("submits", metavar="FILE", type=options.OUTCOMES)
@click.option(
    "--claim", "queues", multiple=True, metavar="QUEUE", help="Then lease tasks from this queue. Repeatable."
)
@click.option("--worker", metavar="NAME", help="With --claim: the worker's name, recorded in the leases.")
@click.option("--limit", type=int, metavar="N", help="With --claim: lease up to N tasks. Default: 1.")
@click.option(
    "--kind", "kinds", multiple=True, metavar="KIND", help="With --claim: only this kind of task. Repeatable."
)
@click.option(
    "--effect",
    "effect_classes",
    multiple=True,
    type=options.EFFECT,
    help="With --claim: only this effect class. Repeatable.",
)
@click.option(
    "--idempotency-key", metavar="KEY", help="With --claim: repeating a key returns the same live leases."
)
@options.prints
@options.takes_store
def submit_batch(
    store: Tessera, emit: Any, submits: list[Any], queues: tuple[str, ...], **claim: Any
) -> None:
    """Submit the results of many tasks.

    FILE (or @FILE, or - for standard input) contains up to 100 results, as a JSON array or one per line. Each
    is an object with task_id and fencing_token, and optionally output, ok (false for a failure), error and
    idempotency_key (default: "TASK:TOKEN").

    Each result is accepted or rejected independently and gets one line of output, in order. Exits 1 if any
    was rejected.

    With --claim, the same request also leases the next tasks. If the claim fails or finds nothing, run
    `tessera claim --wait`.

    \b
    Example:
      tessera submit-batch outcomes.jsonl
      tessera submit-batch outcomes.jsonl --claim builds --worker w1 --limit 10
      echo '{"task_id": "t_0198c2", "fencing_token": 1, "output": {"pages": 12}}' | tessera submit-batch -
    """

    if not submits:
        raise InvalidRequest("the file contains no results")
    claim = options.given(**claim)
    if claim and not queues:
        raise click.UsageError("--worker, --limit, --kind, --effect and --idempotency-key require --claim")
    if queues and "worker" not in claim:
        raise click.UsageError("--claim requires --worker")
    keyed = [_with_key(submit) for submit in submits]
    wire: models.Submitted | models.SubmittedAndClaimed
    if queues:
        both = store.submit_and_claim(keyed, queues, **({"limit": 1} | claim))
        results = both.results
        leases = both.leases
        wire = models.SubmittedAndClaimed(with_problems(results), leases, both.retry_after_seconds)
    else:
        results = store.submit_batch(keyed)
        leases = []
        wire = models.Submitted(with_problems(results))
    emit(SubmittedBatch([submit["task_id"] for submit in submits], results, leases), wire=wire)
    _exit_if_rejected(results)


@click.command()
@click.argument("heartbeats", metavar="FILE", type=options.Documents(HEARTBEATS_PER_BATCH_MAX))
@options.prints
@options.takes_store
def heartbeat_batch(store: Tessera, emit: Any, heartbeats: list[Any]) -> None:
    """Extend many leases.

    FILE (or @FILE, or - for standard input) contains up to 100 heartbeats, as a JSON array or one per line.
    Each is an object with task_id and fencing_token, and optionally progress, fraction, checkpoint and renew.

    Each heartbeat is accepted or rejected independently and gets one line of output, in order. Exits 1 if any
    was rejected.

    \b
    Example:
      tessera heartbeat-batch leases.jsonl
      echo '{"task_id": "t_0198c2", "fencing_token": 1}' | tessera heartbeat-batch -
    """

    if not heartbeats:
        raise InvalidRequest(
            "the file contains no heartbeats: add a JSON object with `task_id` and `fencing_token` per task"
        )
    results = store.heartbeat_batch(heartbeats)
    task_ids = [heartbeat["task_id"] for heartbeat in heartbeats]
    emit(ExtendedBatch(task_ids, results), wire=models.Extended(with_problems(results)))
    _exit_if_rejected(results)


def _exit_if_rejected(results: Sequence[object]) -> None:
    codes = [result.code for result in results if isinstance(result, TesseraError)]
    if codes:
        named = ", ".join(sorted(set(codes)))
        click.echo(f"error: {len(codes)} of {len(results)} were rejected: {named}", err=True)
        raise click.exceptions.Exit(1)


def _with_key(submit: Any) -> Any:
    """Give the submit request `submit` an idempotency key if it has none.

    The default is `task_id:fencing_token`, as in `tessera submit`. Malformed requests are left for the store
    to reject.
    """
    if not isinstance(submit, dict) or submit.get("idempotency_key") is not None:
        return submit
    return {**submit, "idempotency_key": f"{submit.get('task_id')}:{submit.get('fencing_token')}"}


class SubmittedBatch(Struct, frozen=True):
    """The results of `tessera submit-batch`. `results[i]` belongs to the task `task_ids[i]`."""

    task_ids: list[str]
    results: list[models.Receipt | TesseraError]
    leases: list[models.Lease] = []  # the tasks that `--claim` leased


class ExtendedBatch(Struct, frozen=True):
    """The results of `tessera heartbeat-batch`. `results[i]` belongs to the task `task_ids[i]`."""

    task_ids: list[str]
    results: list[models.Lease | TesseraError]


@view
def enqueued(answer: models.EnqueuedBatch) -> Renderable:
    """Render the ids of newly enqueued tasks, one per line for use in shell loops."""
    return Text("\n".join(answer.task_ids))


@view
def leases(answer: models.Leases) -> Renderable:
    """Render a row for each lease, including its fencing token."""
    rows = (
        (
            lease.task_id,
            lease.fencing_token,
            lease.queue,
            lease.kind,
            lease.priority,
            lease.attempts,
            moment(lease.expires_at),
            text_layout.compact(lease.brief),
        )
        for lease in answer.leases
    )
    return text_layout.table("task, token, queue, kind, priority, attempt, expires, input", rows, none="")


@view
def submitted(answer: SubmittedBatch) -> Renderable:
    """Render a row for each submitted result, followed by any new leases."""
    pairs = zip(answer.task_ids, answer.results, strict=True)
    rows = ((task_id, *_outcome_cells(result)) for task_id, result in pairs)
    table = text_layout.table("task, outcome, task is now, receipt or reason", rows, none="")
    return text_layout.Group(table, leases(models.Leases(answer.leases))) if answer.leases else table


@view
def extended(answer: ExtendedBatch) -> Renderable:
    """Render the result of `tessera heartbeat-batch`: each lease's new expiry time, or an error."""
    rows = (
        (task_id, REFUSED, None, f"{result.code}: {result.detail}")
        if isinstance(result, TesseraError)
        else (task_id, "extended", result.fencing_token, moment(result.expires_at))
        for task_id, result in zip(answer.task_ids, answer.results, strict=True)
    )
    return text_layout.table("task, outcome, token, expiry or reason", rows, none="")


def _outcome_cells(result: models.Receipt | TesseraError) -> tuple[str, str | None, str]:
    if isinstance(result, TesseraError):
        return REFUSED, None, f"{result.code}: {result.detail}"
    outcome = "ok" if result.ok else "failed"
    return f"{outcome}, replayed" if result.replayed else outcome, state_word(result.state), result.sha256


@view
def job(answer: models.Job) -> Renderable:
    """Render one LLM call record as a table."""
    return jobs(models.Jobs([answer], next=None))


def _dollars(cost: float | None) -> float | None:
    """Round a cost to six decimals, to hide floating-point noise."""
    return None if cost is None else round(cost, 6)


@view
def jobs(answer: models.Jobs) -> Renderable:
    """Render a row for each LLM call record."""
    rows = (
        (
            entry.job_id,
            entry.task_id,
            entry.fencing_token,
            entry.model,
            entry.status,
            _dollars(entry.cost_usd),
            text_layout.compact(entry.usage),
            moment(entry.updated_at),
        )
        for entry in answer.jobs
    )
    return text_layout.table(
        "job, task, token, model, status, cost (USD), usage, updated", rows, "No matching jobs."
    )
