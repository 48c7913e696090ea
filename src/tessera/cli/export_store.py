"""`tessera export` and `tessera import`: queues, tasks and records as lines of JSON."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, BinaryIO

import click
import msgspec

from tessera.cli import files, options
from tessera.cli.upkeep import progress

if TYPE_CHECKING:
    from tessera.library import Tessera


@click.command("export")
@click.argument("queues", metavar="[QUEUE]...", nargs=-1, shell_complete=options.complete_queues)
@click.option("--output", "target", type=click.Path(dir_okay=False), default=files.STANDARD, metavar="FILE",
              help="Where to write. Left out: standard output.")  # fmt: skip
@click.option("--records/--no-records", default=None,
              help="With records, or without. Left out: with them if no queue is named.")  # fmt: skip
@click.option("--blobs", is_flag=True, help="With the blobs that tasks and records refer to.")
@options.takes_store
def export(store: Tessera, queues: tuple[str, ...], target: str, records: bool | None, blobs: bool) -> None:
    """Write queues with their tasks, and records, as lines of JSON.

    Others may work meanwhile. `tessera import` reads the lines into another store.

    \b
    Example:
      tessera export > store.jsonl
      tessera export builds --blobs --output builds.jsonl
    """
    encode = msgspec.json.Encoder().encode
    with files.opened(target) as file, progress() as tell:
        for line in store.export(queues or None, records=records, blobs=blobs, tell=tell):
            file.write(encode(line) + b"\n")
    if store.retention().receipts:
        click.echo(
            "warning: no export has the tasks that retention has removed, so their ids are free elsewhere."
            " `tessera backup` and `tessera migrate-store` keep them.",
            err=True,
        )


@click.command("import")
@click.argument("file", type=click.File("rb"))
@options.prints
@options.makes_store
def import_(store: Tessera, say: Any, file: BinaryIO) -> None:
    """Read what `export` has written. FILE may be - for standard input.

    Tasks keep their ids, receipts and idempotency keys. What the store has already stays as it is, so an
    import that was cut short is begun again with the same command. Until the end the queues give no leases.
    A task that was leased is ready.

    \b
    Example:
      tessera import store.jsonl --store new.db
    """
    with progress() as tell:
        say(store.import_lines(_lines(file), tell=lambda lines: tell("lines", lines, lines)))


def _lines(file: BinaryIO) -> Iterator[dict[str, Any]]:
    for number, line in enumerate(file, 1):
        if line.strip():
            try:
                yield msgspec.json.decode(line, type=dict[str, Any])
            except (msgspec.MsgspecError, UnicodeDecodeError) as error:
                raise click.ClickException(f"line {number} is no JSON object: {error}") from error
