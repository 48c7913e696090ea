"""Many tasks or outcomes at once, from a file: enqueue-batch and submit-batch."""

from __future__ import annotations

import codecs
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, BinaryIO, cast

import click

from tessera.cli.common import options
from tessera.cli.common.byte_streams import size_of
from tessera.cli.maintenance.commands import progress
from tessera.cli.tasks.enqueue_files import Mark, Sender, ready, store_all
from tessera.cli.tasks.task_files import TaskFile, Written
from tessera.core.limits import TASKS_PER_BATCH_MAX
from tessera.core.text_decoding import NotText

if TYPE_CHECKING:
    from tessera.library import Tessera


def _known_encoding(_ctx: click.Context, _param: click.Parameter, name: str | None) -> str | None:
    try:
        return name and codecs.lookup(name).name
    except LookupError as error:
        said = f"no encoding is called {name!r}: --encoding takes names such as utf-8, cp1252 or latin-1"
        raise click.BadParameter(said) from error


@click.command()
@click.argument("name", metavar="FILE")
@click.option(
    "--encoding",
    metavar="NAME",
    callback=_known_encoding,
    help="Of a file in an old code page, such as cp1252. Left out: UTF-8 or UTF-16.",
)
@click.option("--queue", shell_complete=options.complete_queues, help="The queue of tasks that name none.")
@click.option("--kind", help="The kind of tasks that name none.")
@click.option("--effect", "effect_class", type=options.EFFECT, help="What tasks may change that do not say.")
@click.option(
    "--raw", is_flag=True, help="Read CSV that `tessera results --raw` wrote: keep every apostrophe."
)
@click.option(
    "--continue",
    "mark",
    type=Mark(),
    metavar="MARK",
    help="Go on after a run that was cut off, with the mark that it has printed.",
)
@options.prints
@options.takes_store
def enqueue_batch(
    store: Tessera,
    say: Any,
    name: str,
    encoding: str | None,
    mark: tuple[str, int] | None,
    raw: bool,
    **fields: Any,
) -> None:
    """Put the tasks of a file on queues. Prints their ids in the order given.

    FILE (or @FILE) holds tasks as JSON, one after another or in an array, or as a table with a row for each
    (CSV); - is standard input. A task has queue, kind and brief, and, if wanted, effect_class, priority,
    task_id, depends_on, delay_seconds and traceparent. It may depend on one further up by its task_id. Of a
    table, the other columns make the brief. With --queue, --kind or --effect these may be left out of the
    file, and a JSON object without a brief is read like a row of a table. Beside a brief, JSON may also have
    title, unique_key, uses, alone and cancel_after_seconds.

    Up to 1,000 tasks are stored all or none, more of them batch by batch.

    \b
    Example:
      tessera enqueue-batch tasks.jsonl
      tessera enqueue-batch tasks.csv
      tessera enqueue-batch threads.csv --queue mail --kind summarise
      jq '{queue: "builds", kind: "compile", brief: .}' targets.json | tessera enqueue-batch -
    """
    from tessera import models
    from tessera.core.errors import InvalidRequest

    name = name.removeprefix("@")
    with _opened(name) as file:
        with _wrong_usage():
            found = TaskFile(file, name, encoding, options.given(**fields), raw=raw)
        tasks = _read(found)
        first = list(islice(tasks, TASKS_PER_BATCH_MAX + 1))
        if not first:
            rows = "" if found.table is None else ": each row below the names of the columns is one"
            raise InvalidRequest(f"there is no task in the file{rows}")
        if found.table is not None:
            click.echo(f"The briefs have: {', '.join(found.table.brief_names) or 'nothing'}", err=True)
        for field in found.task_fields_in_briefs:
            how = f'To set it for the task, write JSON: {{"{field}": ..., "brief": {{...}}}}'
            click.echo(f"warning: {field} goes into the briefs, which only workers read. {how}", err=True)
        sender = Sender(store)
        if mark is None and len(first) <= TASKS_PER_BATCH_MAX:
            say(models.EnqueuedBatch(sender.send(ready(first))))
        else:
            _store_many(sender, chain(first, tasks), found, size_of(file), mark)


def _store_many(
    sender: Sender, tasks: Iterator[Written], file: TaskFile, size: int | None, mark: tuple[str, int] | None
) -> None:
    """Store the tasks batch by batch, with a bar, and print the ids of each batch once it is stored."""
    from tessera.core.clock_and_chance import real_runtime

    run, stored = mark or (real_runtime().new_id("t_"), 0)
    if mark is None:
        said = f"More than {TASKS_PER_BATCH_MAX:,} tasks are stored batch by batch."
        click.echo(f"{said} If this run is killed, go on with --continue {run}", err=True)
    before, between, after = ('{"task_ids":[', ",", "]}\n") if _as_json() else ("", "\n", "\n")
    with progress() as tell, closing(store_all(sender, tasks, run, stored)) as batches:
        click.echo(before, nl=False)
        try:
            for number, task_ids in enumerate(batches):
                shown = [f'"{task_id}"' for task_id in task_ids] if before else task_ids
                click.echo((between if number else "") + between.join(shown), nl=False)
                stored += len(task_ids)
                tell(f"{stored:,} tasks", file.text.bytes_read, size or 0)
        finally:
            click.echo(after, nl=False)


@click.command()
@click.argument("submits", metavar="FILE", type=options.OUTCOMES)
@options.prints
@options.takes_store
def submit_batch(store: Tessera, say: Any, submits: list[Any]) -> None:
    """Hand in what came of many leases, each standing alone. Exits 1 if any was refused.

    FILE (or @FILE) holds up to 100 outcomes, as a JSON array or one a line; - is standard input. An outcome
    is an object with task_id and fencing_token, and, if wanted, output, ok (false for a failure), error and
    idempotency_key; left out, the key is "TASK:TOKEN". Prints a line for each, in the order given.

    \b
    Example:
      tessera submit-batch outcomes.jsonl
      echo '{"task_id": "t_0198c2", "fencing_token": 1, "output": {"pages": 12}}' | tessera submit-batch -
    """
    from tessera import models
    from tessera.cli.tasks.batch_views import HandedIn
    from tessera.core.errors import InvalidRequest, TesseraError

    if not submits:
        raise InvalidRequest("there is no outcome in the file")
    results = store.submit_batch([_with_key(submit) for submit in submits])
    wire = [one.problem() if isinstance(one, TesseraError) else one for one in results]
    say(HandedIn([submit["task_id"] for submit in submits], results), wire=models.Submitted(wire))
    codes = [one.code for one in results if isinstance(one, TesseraError)]
    if codes:
        named = ", ".join(sorted(set(codes)))
        click.echo(f"error: {len(codes)} of {len(results)} were refused: {named}", err=True)
        raise click.exceptions.Exit(1)


@contextmanager
def _opened(name: str) -> Iterator[BinaryIO]:
    try:
        file = cast(BinaryIO, click.open_file(name, "rb"))
    except OSError as error:
        raise click.BadParameter(f"cannot read {name}: {error.strerror}", param_hint="'FILE'") from error
    with file:
        yield file


def _read(file: TaskFile) -> Iterator[Written]:
    with _wrong_usage():
        yield from file.tasks()


@contextmanager
def _wrong_usage() -> Iterator[None]:
    """What cannot be read is wrong usage."""
    try:
        yield
    except NotText as error:
        said = f"{error}, or name its encoding: --encoding cp1252, for example"
        raise click.BadParameter(said, param_hint="'FILE'") from error
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="'FILE'") from error


def _as_json() -> bool:
    return bool(click.get_current_context().params["as_json"])


def _with_key(submit: Any) -> Any:
    """The outcome with the key that `tessera submit` would give it. What is no outcome, the store refuses."""
    if not isinstance(submit, dict) or submit.get("idempotency_key") is not None:
        return submit
    return {**submit, "idempotency_key": f"{submit.get('task_id')}:{submit.get('fencing_token')}"}
