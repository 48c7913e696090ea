"""The part of a migration that SQL cannot express, as statements that commit with the migration."""

# ruff: noqa: S608 - the statements contain only numbers, Tessera's own words and hexadecimal digits

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.storage import old_markers

Rows = Callable[[str], Iterable[Sequence[Any]]]  # runs a query
SQLITE_TEXT: Final = "cast(x'{}' as text)"
POSTGRES_TEXT: Final = "convert_from(decode('{}', 'hex'), 'utf8')"
_MARKED_QUESTIONS: Final = """
select question, text, answer_schema, worker, answered_by, closed_as from questions
where subject is null and coalesce(purpose, '') <> 'general'"""
_MARKED_NOTES: Final = """
select note, text, worker from notes
where kind is null
  and (worker like '% (person)' or text like 'The answer "always" %' or text like 'The issue %')"""


def with_conversion(name: str, script: str, rows: Rows, text_from_hex: str) -> str:
    """Return the script of the migration `name`, preceded by the updates of the `rows` that it converts."""

    def literal(text: str | None) -> str:
        return "null" if text is None else text_from_hex.format(text.encode().hex())

    return "".join([*(_meanings(rows, literal) if name == "meanings" else ()), script])


def _meanings(rows: Rows, literal: Callable[[str | None], str]) -> Iterator[str]:
    for number, text, schema, asker, author, closed_as in list(rows(_MARKED_QUESTIONS)):
        purpose, subject = old_markers.question_in(text, msgspec.json.decode(schema or "null"))
        if purpose == "general":
            continue
        if old_markers.is_withdrawal(purpose, author, asker):
            closed_as = closed_as or "withdrawn"
        yield (
            f"update questions set purpose = '{purpose}', subject = {literal(json_text(subject))},"
            f" closed_as = coalesce(closed_as, {literal(closed_as)}) where question = {number};\n"
        )
    for number, text, author in list(rows(_MARKED_NOTES)):
        kind, about = old_markers.note_in(text, author)
        if kind != "general":
            yield f"update notes set kind = '{kind}', subject = {literal(about)} where note = {number};\n"
