"""Terminal output for searches of stored documents, files and saved advice."""

from __future__ import annotations

from collections.abc import Callable

from msgspec import Struct

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.names import REFLEXES, TOMBSTONES
from tessera.core.text.safe_text import visible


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
        "written": text_layout.moment(response.created_at),
    }
    rows = (
        (version.version, f"{version.size:,}", text_layout.moment(version.created_at))
        for version in response.versions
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
