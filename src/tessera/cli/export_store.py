"""`tessera export` and `tessera import`: queues, tasks and records as lines of JSON."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, BinaryIO

import click
import msgspec

from tessera.cli import files, options
from tessera.cli.safe_text import visible
from tessera.cli.upkeep import progress
from tessera.core.canonical_json import strict_json
from tessera.core.text_decoding import TextReader

if TYPE_CHECKING:
    from tessera.library import Tessera


@click.command("export")
@click.argument("queues", metavar="[QUEUE]...", nargs=-1, shell_complete=options.complete_queues)
@click.option("--output", "target", type=click.Path(dir_okay=False), default=files.STANDARD, metavar="FILE",
              help="Where to write. Default: standard output.")  # fmt: skip
@click.option("--records/--no-records", default=None,
              help="Include records, or not. Default: only if no queue is named.")  # fmt: skip
@click.option("--blobs", is_flag=True, help="With the blobs that tasks and records refer to.")
@options.takes_store
def export(store: Tessera, queues: tuple[str, ...], target: str, records: bool | None, blobs: bool) -> None:
    """Write queues with their tasks, and records, as lines of JSON.

    Others may work meanwhile. `tessera import` reads the lines into another store. Exits 1 if something
    was left out. Data that no export contains, such as keys, is listed on standard error.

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
        imported = store.import_lines(_lines(file), tell=lambda lines: tell("lines", lines, lines))
    say(imported)
    if imported.passed_over:
        raise click.exceptions.Exit(1)


def _lines(file: BinaryIO) -> Iterator[dict[str, Any]]:
    """Parse each line. A blank one becomes an empty object, so that errors have the right line number."""
    try:
        for number, line in enumerate(TextReader(file).lines(), 1):
            try:
                yield msgspec.json.decode(line.strip() or "{}", type=dict[str, Any])
            except RecursionError as error:
                raise click.ClickException(f"line {number}: nested too deeply") from error
            except msgspec.MsgspecError as error:
                raise click.ClickException(f"line {number} is not a JSON object: {error}") from error
    except ValueError as error:
        raise click.ClickException(f"cannot read the export: {error}") from error
