"""The commands that copy data to another store: `export`, `import` and `migrate-store`.

The decorators from `options` pass a command the open `store` and `emit`, which prints a result as text or
JSON.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, BinaryIO, Final

import click
import msgspec

import tessera
from tessera.cli.common import byte_streams, command_lines, new_stores, options
from tessera.cli.common.byte_streams import progress
from tessera.cli.common.unknown_names import EXAMPLE_QUEUE
from tessera.cli.tasks.file_options import TASK_FILES
from tessera.core.canonical_json import strict_json
from tessera.core.locations.store_paths import is_file
from tessera.core.text.safe_text import visible
from tessera.core.text.text_decoding import TextReader

if TYPE_CHECKING:
    from tessera.core.progress import ProgressCallback
    from tessera.library import Tessera

_RESUME: Final = "Earlier lines may have been imported. To resume, import an intact copy of the file."


@click.command("export")
@click.argument("queues", metavar="[QUEUE]...", nargs=-1, shell_complete=options.complete_queues)
@byte_streams.target
@click.option(
    "--records/--no-records",
    default=None,
    help="Include or omit records. Default: included unless QUEUE is given.",
)
@click.option(
    "--blobs/--no-blobs",
    default=None,
    help="Include or omit blobs and objects. With QUEUE, --blobs includes only the blobs that the exported "
    "tasks and records refer to. Default: included unless QUEUE is given.",
)
@options.takes_store
def export(
    store: Tessera, queues: tuple[str, ...], target: str, records: bool | None, blobs: bool | None
) -> None:
    """Export the store or some queues as JSON Lines.

    Without QUEUE, the export also includes records, feeds, buckets, objects and blobs. Workers can keep
    running. Use `tessera import` to load the file into another store.

    The command lists on standard error what it left out: data that you did not request, and data that is
    never exported, such as API keys. Exits 1 if requested data had to be skipped.

    \b
    Example:
      tessera export > store.jsonl
      tessera export builds --blobs --output builds.jsonl
    """
    with byte_streams.opened(target) as file, progress() as on_progress:
        for line in store.export(queues or None, records=records, blobs=blobs, tell=on_progress):
            file.write(strict_json(line) + b"\n")
    # An export always ends with a summary line, which `line` still holds.
    if absent := [f"{name.replace('_', ' ')} ({number:,})" for name, number in line["not_exported"].items()]:
        advice = "Use `tessera backup` or `tessera migrate-store` to copy the whole store."
        click.echo(f"Not exported: {', '.join(absent)}. {advice}", err=True)
    for name, reason in line["left_out"].items():
        click.echo(visible(f"skipped: {name}: {reason}"), err=True)
    if line["left_out"]:
        raise click.exceptions.Exit(1)


@click.command("import")
@click.argument("file", type=click.File("rb"))
@options.prints
@options.makes_store
def import_(store: Tessera, emit: Any, file: BinaryIO) -> None:
    """Import a file written by `tessera export`.

    Use - as FILE to read standard input. Tasks keep their ids, receipts and idempotency keys. Running tasks
    are queued again. The imported queues are paused until the import finishes.

    Existing data is never overwritten, so you can resume an interrupted import by running the same command
    again. Exits 1 if any entries were skipped.

    \b
    Example:
      tessera import store.jsonl --store new.db
    """
    with progress() as on_progress:
        imported = store.import_lines(_lines(file, on_progress))
    emit(imported)
    if imported.passed_over:
        raise click.exceptions.Exit(1)


def _other_command(file: BinaryIO) -> str:
    """Return advice for a file that is not an export."""
    name = str(getattr(file, "name", ""))
    if not name.lower().endswith(TASK_FILES):
        return "If the file is a backup, use `tessera restore`."
    enqueue = command_lines.command("enqueue", EXAMPLE_QUEUE, "--file", name)
    return f"\n`import` reads only exports. To add the tasks in this file:\n  {enqueue}"


def _lines(file: BinaryIO, on_progress: ProgressCallback) -> Iterator[dict[str, Any]]:
    """Parse each line of the file as JSON.

    A blank line becomes an empty object instead of being skipped, so that errors report the right line
    number.
    """
    try:
        size = byte_streams.size_of(file) or 0
        reader = TextReader(file)
        for number, line in enumerate(reader.lines(), 1):
            on_progress(f"line {number:,}", reader.bytes_read, max(size, reader.bytes_read))
            try:
                yield msgspec.json.decode(line.strip() or "{}", type=dict[str, Any])
            except RecursionError as error:
                raise click.ClickException(f"line {number}: nested too deeply") from error
            except msgspec.MsgspecError as error:
                advice = _RESUME if number > 1 else _other_command(file)
                raise click.ClickException(
                    f"line {number} is not a JSON object: {error}. {advice}"
                ) from error
    except ValueError as error:
        raise click.ClickException(f"cannot read the export: {error}. {_other_command(file)}") from error


@click.command("migrate-store")
@click.argument("source", metavar="FROM")
@click.argument("target", metavar="TO")
@click.option("--unsound", is_flag=True, help="Migrate the store even if it fails verification.")
@options.prints
def migrate_store(emit: Any, source: str, target: str, unsound: bool) -> None:
    """Migrate a store between SQLite, PostgreSQL and D1.

    FROM and TO are file paths, postgresql:// URLs or d1:// URLs (Cloudflare D1). Stop every process that uses
    FROM first. The command fails if FROM is in use or TO already contains a store.

    Copies all tasks, results, API keys, documents and events with their original ids, then compares the two
    stores row by row and verifies TO. FROM is not modified. To resume an interrupted migration, run the same
    command again.

    Put the database password in PGPASSWORD or ~/.pgpass.

    \b
    Example:
      tessera migrate-store ./tessera.db postgresql://tessera@db.example.com/tessera
    """
    # Silence psycopg's log messages about lost connections. The command's own error reports them.
    logging.getLogger("psycopg").addHandler(logging.NullHandler())
    try:
        with progress() as on_progress:
            moved = tessera.migrate_store(source, target, unsound=unsound, tell=on_progress)
    except KeyboardInterrupt:
        click.echo("Interrupted. Run the same command again to resume.", err=True)
        raise click.exceptions.Exit(1) from None
    if is_file(target):
        new_stores.report(moved.target)
    emit(moved)
