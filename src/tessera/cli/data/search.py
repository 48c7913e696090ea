"""Search stored data: `tessera documents`, `tessera reflex`, and the output of `tessera search`.

The API calls a searchable JSON document or file a noun. Its home is the record store or bucket that holds it.
A reflex is saved advice for a situation, and a tombstone or dead end is the record of a failed task.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click
from msgspec import Struct

from tessera import models
from tessera.cli.common import options, text_layout
from tessera.cli.common.command_lines import command
from tessera.cli.common.text_layout import Group, Renderable, Text, flowed, view
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.names import REFLEXES, TOMBSTONES
from tessera.core.text.safe_text import one_line, visible
from tessera.core.timestamps import moment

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

    These commands cover everything stored with `tessera records` and `tessera objects`. To also search tasks,
    results and notes, use `tessera search`.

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


@click.group()
def reflex() -> None:
    """Save solutions to known problems, for agents to look up.

    A reflex pairs a description of a situation with a JSON document that says what to do. Agents look up
    reflexes to reuse earlier solutions. Tessera never runs a reflex itself.

    \b
    Example:
      tessera reflex learn rotate-keys "rotate the signing keys" '{"run": "make rotate"}'
      tessera reflex match "how do I rotate keys"
    """


@reflex.command()
@click.argument("key")
@click.argument("trigger")
@click.argument("step", type=options.Document())
@options.expected_version("reflex")
@options.prints
@options.makes_store
def learn(store: Tessera, emit: Any, key: str, trigger: str, step: Any, expected_version: int | None) -> None:
    """Save a procedure for agents to reuse in a given situation.

    KEY is a name for the procedure. TRIGGER describes the situation in words, and is what `tessera reflex
    match` searches. STEP says what to do, as JSON, @FILE, or - for standard input.

    \b
    Example:
      tessera reflex learn rotate-keys "rotate the signing keys" '{"run": "make rotate"}'
    """
    from tessera.data.recall.terms import parse

    if not parse(trigger):
        raise InvalidRequest("TRIGGER: describe the situation in words, such as 'the build is failing'")
    emit(store.put_record(REFLEXES, key, {"trigger": trigger, "step": step}, expected_version))


@reflex.command()
@click.argument("query")
@click.option(
    "--limit",
    type=int,
    default=10,
    show_default=True,
    help="Maximum number of reflexes, and of failed tasks (up to 100).",
)
@options.prints
@options.takes_store
def match(store: Tessera, emit: Any, query: str, limit: int) -> None:
    """Find saved procedures and failed tasks that match a query.

    QUERY describes your situation in words. The procedures are those saved with `tessera reflex learn`.
    Failed tasks are listed as a warning that similar work has failed before.

    \b
    Example:
      tessera reflex match "rotate keys"
    """

    def date_of(record_store: str, key: str) -> str:
        try:
            return store.noun(f"{record_store}/{key}", home="store").created_at[:10]
        except NotFound:  # retention has just removed it
            return ""

    response = store.match_reflex(query, limit=limit)
    emit(DatedMatches(response, date_of), wire=response)


class DatedMatches(Struct, frozen=True):
    """Matching reflexes and dead tasks. `date_of(store, key)` returns the day when a record was written."""

    response: models.Recalled
    date_of: Callable[[str, str], str]


@view
def _render_nouns(response: models.Nouns) -> Renderable:
    """Render the documents and files that a search found, each with a summary."""
    if not response.nouns:
        return Text("No matches.")
    return Group(*(_search_result(result) for result in response.nouns))


@view
def _render_noun(response: models.Noun) -> Renderable:
    """Render a record's or object's metadata and recent versions."""
    facts: dict[str, str | None] = {
        "title": response.title,
        "home": "store" if response.bucket is None else "bucket",
        "type": response.content_type,
        "size": f"{response.size:,} bytes",
        "sha256": response.sha256,
        "version": str(response.version),
        "written": moment(response.created_at),
    }
    rows = (
        (version.version, f"{version.size:,}", moment(version.created_at)) for version in response.versions
    )
    return Group(
        text_layout.Facts(response.ref, facts, ""),
        text_layout.table("version, bytes, written", rows, none=""),
    )


@view
def _render_text(response: models.NounText) -> Renderable:
    """Render the text of a record or object, without metadata and with control characters escaped."""
    return Text(visible(response.text))


@view
def _render_recalled(dated: DatedMatches) -> Renderable:
    """Render the saved procedures (reflexes) that match a query, as a table.

    If similar tasks have failed, a second table lists them as a warning.
    """
    response = dated.response
    date_of = dated.date_of
    steps = (
        (
            match.key,
            "exact" if match.exact else f"{match.score:.2f}",
            date_of(REFLEXES, match.key),
            text_layout.compact(match.step),
        )
        for match in response.matches
    )
    table = text_layout.table("reflex, similarity, saved, step*", steps, none="No matching reflexes.")
    if not response.warnings:
        return table
    dead_ends = (
        (match.task_id, f"{match.score:.2f}", date_of(TOMBSTONES, match.task_id), match.kind, match.error)
        for match in response.warnings
    )
    warnings = text_layout.table("task, similarity, failed, kind, error", dead_ends, none="")
    return Group(table, Text("Similar failed tasks:", "bold"), warnings)


def _search_result(result: models.NounScent) -> Renderable:
    home = "store" if result.bucket is None else "bucket"
    head = Text.assemble(
        (result.ref, "bold"),
        (f"  {home}  {result.score:.2f}  {visible(result.title)}  ({result.size:,} bytes)", ""),
    )
    return Group(head, Text("\n".join(f"    {line}" for line in visible(result.summary).splitlines())))


@view
def _render_hits(response: models.SearchHits) -> Renderable:
    """Render each hit with its summary, and the command that reads it."""
    return Group(*map(_hit, response.hits)) if response.hits else Text("No matches.")


def _hit(hit: models.SearchHit) -> Renderable:
    kind = hit.kind.replace("_", " ").capitalize()
    return Group(
        Text(f"{kind}: {one_line(hit.title)}", "bold"),
        *(Text(flowed(f"  {one_line(line)}")) for line in hit.summary.splitlines() if line.strip()),
        Text(f"  {command(*_reading_command(hit))}", "dim"),
        Text(),
    )


def _reading_command(hit: models.SearchHit) -> list[str]:
    match hit.kind:
        case "result" | "dead_end" if hit.task_id:
            return ["show", hit.task_id]
        case "note":
            return ["notes", "list", "--id", hit.ref]
        case "feed_item":
            feed, _, cursor = hit.ref.partition("/")
            return ["feeds", "poll", feed, "--after", str(int(cursor) - 1), "--limit", "1"]
    offset = ["--first", str(hit.first)] if hit.first else []
    home = [] if hit.kind == "file" else ["--home", "store"]  # a bucket may have the same name
    return ["documents", "read", hit.ref, *offset, *home]
