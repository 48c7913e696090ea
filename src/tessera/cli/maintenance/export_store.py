"""`tessera export` and `tessera import`: a store, or some of its queues, as lines of JSON."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, BinaryIO

import click
import msgspec

from tessera.cli.common import byte_streams as files
from tessera.cli.common import options
from tessera.cli.maintenance.commands import progress
from tessera.core.canonical_json import strict_json
from tessera.core.safe_text import visible
from tessera.core.text_decoding import TextReader

if TYPE_CHECKING:
    from tessera.core.progress import Tell
    from tessera.library import Tessera


@click.command("export")
@click.argument("queues", metavar="[QUEUE]...", nargs=-1, shell_complete=options.complete_queues)
@click.option(
    "--output",
    "target",
    type=click.Path(dir_okay=False),
    default=files.STANDARD,
    metavar="FILE",
    help="Where to write. Default: standard output.",
)
@click.option(
    "--records/--no-records",
    default=None,
    help="Include records, or not. Default: only if no queue is named.",
)
@click.option(
    "--blobs/--no-blobs",
    default=None,
    help="Include all blobs and objects, or not. With named queues, only the blobs that tasks and "
    "records refer to. Default: only if no queue is named.",
)
@options.takes_store
def export(
    store: Tessera, queues: tuple[str, ...], target: str, records: bool | None, blobs: bool | None
) -> None:
    """Write the store, or some of its queues, as lines of JSON.

    Without QUEUE, this includes records, feeds, buckets, objects and blobs. Others may work meanwhile.
    `tessera import` reads the lines into another store. Exits 1 if something was left out. Data that was
    not asked for or that no export contains, such as keys, is listed on standard error.

    \b
    Example:
      tessera export > store.jsonl
      tessera export builds --blobs --output builds.jsonl
    """
    with files.opened(target) as file, progress() as tell:
        for line in store.export(queues or None, records=records, blobs=blobs, tell=tell):
            file.write(strict_json(line) + b"\n")
    if absent := [f"{name.replace('_', ' ')} ({number:,})" for name, number in line["not_exported"].items()]:
        advice = "Use `tessera backup` or `tessera migrate-store` to copy the whole store."
        click.echo(f"Not exported: {', '.join(absent)}. {advice}", err=True)
    for name, reason in line["left_out"].items():
        click.echo(visible(f"left out: {name}: {reason}"), err=True)
    if line["left_out"]:
        raise click.exceptions.Exit(1)


@click.command("import")
@click.argument("file", type=click.File("rb"))
@options.prints
@options.makes_store
def import_(store: Tessera, say: Any, file: BinaryIO) -> None:
    """Read what `export` has written. FILE may be - for standard input.

    Tasks keep their ids, receipts and idempotency keys. What the store has already stays as it is, so an
    import that was cut short is begun again with the same command. Until the end the queues give no leases.
    A task that was leased is ready. Exits 1 if something was left out.

    \b
    Example:
      tessera import store.jsonl --store new.db
    """
    with progress() as tell:
        imported = store.import_lines(_lines(file, tell))
    say(imported)
    if imported.passed_over:
        raise click.exceptions.Exit(1)


def _lines(file: BinaryIO, tell: Tell) -> Iterator[dict[str, Any]]:
    """Parse each line. A blank one becomes an empty object, so that errors have the right line number."""
    try:
        size = _size(file)
        reader = TextReader(file)
        for number, line in enumerate(reader.lines(), 1):
            tell(f"line {number:,}", reader.bytes_read, max(size, reader.bytes_read))
            try:
                yield msgspec.json.decode(line.strip() or "{}", type=dict[str, Any])
            except RecursionError as error:
                raise click.ClickException(f"line {number}: nested too deeply") from error
            except msgspec.MsgspecError as error:
                raise click.ClickException(f"line {number} is not a JSON object: {error}") from error
    except ValueError as error:
        raise click.ClickException(f"cannot read the export: {error}") from error


def _size(file: BinaryIO) -> int:
    """Return the size of a file, or 0 if it is a pipe."""
    try:
        return os.fstat(file.fileno()).st_size
    except OSError:
        return 0
