"""The `tessera documents` commands, which search and read stored JSON documents and files."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tessera import models
from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera

ref = click.argument("ref")
home = click.option(
    "--home",
    type=click.Choice(["store", "bucket"]),
    help="Where to look if a record store and a bucket have the same name. Default: the bucket first.",
)


@click.group()
def documents() -> None:
    """Search and read stored JSON documents and files.

    These commands cover everything stored with `tessera records` and `tessera objects`.

    `tessera nouns` is an alias. The JSON output and the API also call these documents "nouns".

    \b
    Example:
      tessera documents search "rotate signing keys"
      tessera documents show docs/runbook.md
      tessera documents read docs/runbook.md --first 2000 --length 1000
    """


@documents.command()
@click.argument("query")
@click.option("--among", metavar="STORE", help="Search only this record store.")
@click.option("--bucket", metavar="BUCKET", help="Search only this bucket. With --among, search both.")
@click.option(
    "--limit", type=int, default=10, show_default=True, help="Maximum number of results (up to 100)."
)
@options.prints
@options.takes_store
def search(store: Tessera, emit: Any, query: str, among: str | None, bucket: str | None, limit: int) -> None:
    """Search stored JSON documents and files, best match first.

    The search covers everything stored with `tessera records` and `tessera objects`. Each result is
    summarized in at most 150 tokens. QUERY is plain text in any language and has no operators. If it starts
    with a dash, put `--` before it.

    \b
    Example:
      tessera documents search "rotate signing keys" --bucket drafts
      tessera documents search -- --lease-seconds
    """
    emit(models.Nouns(store.search_nouns(query, among, bucket, limit=limit)))


@documents.command()
@ref
@home
@options.prints
@options.takes_store
def show(store: Tessera, emit: Any, ref: str, home: str | None) -> None:
    """Show the metadata and versions of a document or file.

    REF has the form NAME/KEY, where NAME is the record store or bucket that holds the document or file.
    Search results show the REF of each match.

    \b
    Example:
      tessera documents show docs/runbook.md
    """
    emit(store.noun(ref, home=home))


@documents.command()
@ref
@click.option("--first", type=int, default=0, metavar="N", help="Byte offset to start at. Default: 0.")
@click.option(
    "--length", type=int, default=4096, show_default=True, help="Number of bytes to read (up to 65536)."
)
@options.version
@home
@options.prints
@options.takes_store
def read(store: Tessera, emit: Any, ref: str, first: int, length: int, **selector: Any) -> None:
    """Print part of the text of a stored document or file.

    REF is shown in the results of `tessera documents search`. For example, docs/runbook.md is the file
    runbook.md in the bucket docs. The text is read as UTF-8. For other encodings, use `tessera objects get`.

    \b
    Example:
      tessera documents read docs/runbook.md --first 2000 --length 1000
    """
    emit(store.read_noun(ref, first, length, **selector))
