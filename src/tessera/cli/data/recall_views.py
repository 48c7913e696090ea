"""Views of what was found and recalled."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Shown, Text
from tessera.core.safe_text import visible


def nouns(answer: models.Nouns) -> Shown:
    """A line for each that was found, and its summary under it."""
    if not answer.nouns:
        return Text("Nothing has these words.")
    return Group(*(_scent(one) for one in answer.nouns))


def noun(answer: models.Noun) -> Shown:
    """Its facts, and a line for each of its last versions."""
    facts: dict[str, str | None] = {
        "title": answer.title,
        "home": "store" if answer.bucket is None else "bucket",
        "type": answer.content_type,
        "size": f"{answer.size:,} bytes",
        "sha256": answer.sha256,
        "version": str(answer.version),
        "written": text_layout.moment(answer.created_at),
    }
    rows = ((one.version, f"{one.size:,}", text_layout.moment(one.created_at)) for one in answer.versions)
    return Group(
        text_layout.Facts(answer.ref, facts, ""), text_layout.table("version, bytes, written", rows, none="")
    )


def text(answer: models.NounText) -> Shown:
    """The bare text."""
    return Text(visible(answer.text))


def recalled(answer: models.Recalled) -> Shown:
    """Steps, then warnings, each with how alike it is."""
    steps = (
        (one.key, "exact" if one.exact else f"{one.score:.2f}", text_layout.short(one.step))
        for one in answer.matches
    )
    table = text_layout.table("reflex, alike, step", steps, none="Nothing was learned for that.")
    if not answer.warnings:
        return table
    ends = ((one.task_id, f"{one.score:.2f}", one.kind, one.error) for one in answer.warnings)
    warnings = text_layout.table("task, alike, kind, error", ends, none="")
    return Group(table, Text("Given up before:", "bold"), warnings)


def _scent(one: models.NounScent) -> Shown:
    home = "store" if one.bucket is None else "bucket"
    head = Text.assemble(
        (one.ref, "bold"), (f"  {home}  {one.score:.2f}  {visible(one.title)}  ({one.size:,} bytes)", "")
    )
    return Group(head, Text("\n".join(f"    {line}" for line in visible(one.summary).splitlines())))


VIEWS: Final[Mapping[type[Any], Callable[[Any], Shown]]] = {
    models.Nouns: nouns,
    models.Noun: noun,
    models.NounText: text,
    models.Recalled: recalled,
}
