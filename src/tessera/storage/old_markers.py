"""Converts questions and notes that versions before 0.5 stored.

A task can ask a person a question, and can have notes. Their rows now have columns for their meaning: a
`purpose` or `kind`, and a `subject`. The old versions used *markers* instead: a text's wording, a schema's
`$comment` or an author's name. Only a store's upgrade and an import decode them. The strings in this module
are a stored format, and must not change.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.purposes import NoteKind, Purpose, Subject

# ruff: noqa: S608 - the statements contain only numbers, Tessera's own words and hexadecimal digits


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
_NOTE_TEXTS: Final[dict[NoteKind, str]] = {
    "revocation": 'The answer "always" to question {subject} is revoked.',
    "issue_closed": "The issue was closed or lost its label.",
    "issue_reopened": "The issue is open and has its label again.",
}
_WITHDRAWER: Final = "Tessera (no longer needed)"
_WITHDRAWERS: Final = {
    "problem": "Tessera (no longer blocked)",
    "review": "Tessera (landed with another task)",
}
# A schema's `$comment`. The first template that fits is used.
_COMMENTS: Final[tuple[tuple[Purpose, str], ...]] = (
    ("acceptance", "acceptance:{task}"),
    ("closed_issues", "withdrawal"),
    ("dependency", "blocked:dependency {task}"),
    ("empty_dependency", "unaccepted:{task}"),
    ("problem", "blocked:{kind} {seconds}"),
    ("problem", "blocked:{kind}"),
    ("pull_request", "pull-request"),
    ("review", "review-of {tasks}"),
)
_FIELD: Final = r"\{(\w+)\}"
_AMOUNT: Final = r"more than (?P<exceeded>[\d.]+) (?P<unit>USD|tokens)"
# The beginning of a question that can be answered with "allow". The named groups form its subject.
_APPROVALS: Final[tuple[tuple[Purpose, str], ...]] = (
    ("budget", rf"May the agent spend {_AMOUNT} on this (?P<scope>task)\?"),
    ("budget", rf"May the agents of the (?P<scope>queue) (?P<queue>\S+) use {_AMOUNT} (on (?P<day>\S+))?"),
    ("budget", r"This (?P<scope>workflow) has spent "),
    ("failures", r"May the agents of .* continue\? "),
    (
        "permission",
        r"May the agent (?P<action>\w+) this\? (?P<what>.*?)(\nin: (?P<in>.*?))?(\nfiles: (?P<files>.*?))?"
        r"(\nwith: (?P<with>.*?))?(\nnote: the program's description is (?P<incomplete>incomplete).*)?\Z",
    ),
    ("permission", r"May the agent (?P<what>.*)"),
    ("landing", r'May ".*?" land in (?P<target>\S+) despite these findings \((?P<findings>\w+)\)\?\n'),
    (
        "landing",
        r"May (?P<branch>\S+) at (?P<commit>\w+) land in (?P<target>\S+)\? .*? sandbox: (?P<programs>.*)",
    ),
    (
        "landing",
        r"May (?P<branch>\S+) land in (?P<target>\S+)\?"
        r"(\sIt started from commits that would land with it:\n(?P<commits>.*?))?"
        r"(\sIt includes work whose landing was cancelled: (?P<cancelled>[^\n]*))?"
        r"(\sIt includes work that is no longer in \S+: (?P<removed>[^\n]*))?"
        r"(\sIt changes files that decide what the sandbox allows: (?P<settings>.*))?\Z",
    ),
)


def with_conversion(name: str, script: str, rows: Rows, text_from_hex: str) -> str:
    """Return the script of the migration `name`, preceded by the updates of the `rows` that it converts.

    SQL cannot express this conversion, so it takes the form of statements that commit with the migration.
    """

    def literal(text: str | None) -> str:
        return "null" if text is None else text_from_hex.format(text.encode().hex())

    return "".join([*(_meanings(rows, literal) if name == "meanings" else ()), script])


def _meanings(rows: Rows, literal: Callable[[str | None], str]) -> Iterator[str]:
    for number, text, schema, asker, author, closed_as in list(rows(_MARKED_QUESTIONS)):
        purpose, subject = question_in(text, msgspec.json.decode(schema or "null"))
        if purpose == "general":
            continue
        if is_withdrawal(purpose, author, asker):
            closed_as = closed_as or "withdrawn"
        yield (
            f"update questions set purpose = '{purpose}', subject = {literal(json_text(subject))},"
            f" closed_as = coalesce(closed_as, {literal(closed_as)}) where question = {number};\n"
        )
    for number, text, author in list(rows(_MARKED_NOTES)):
        kind, about = note_in(text, author)
        if kind != "general":
            yield f"update notes set kind = '{kind}', subject = {literal(about)} where note = {number};\n"


def question_in(text: str, schema: Any) -> tuple[Purpose, Subject]:
    """Return the purpose and subject that the markers in a question's text and answer schema stand for."""
    match schema:
        case {"$comment": str(comment)}:
            for purpose, template in _COMMENTS:
                if matched := _parse(template, comment):
                    return purpose, matched.groupdict() | _reviewed_in(schema)
        case {"enum": ["allow", *_]}:
            for purpose, pattern in _APPROVALS:
                if matched := re.match(pattern, text, re.DOTALL):
                    return purpose, {name: value for name, value in matched.groupdict().items() if value}
        case {"enum": ["land"]}:
            return "take_over", {}
    if text.endswith("Can you mend that? Then it lands by itself."):
        return "problem", {"kind": "target-fails" if "fails without the branch too" in text else "checkout"}
    return "session" if "\n(tessera open " in text else "general", {}


def note_in(text: str, author: str | None) -> tuple[NoteKind, str | None]:
    """Return the kind and subject that the markers in a note's text and author stand for."""
    for kind, template in _NOTE_TEXTS.items():
        if matched := _parse(template, text):
            return kind, matched.groupdict().get("subject")
    return "message" if str(author).endswith(" (person)") else "general", None


def is_withdrawal(purpose: str, author: str | None, asker: str | None) -> bool:
    """Return True if an answer by `author` is an earlier release's way to withdraw a question."""
    is_askers = purpose in ("problem", "pull_request") and author is not None and author == asker
    return is_askers or (purpose != "general" and author == _WITHDRAWERS.get(purpose, _WITHDRAWER))


def _reviewed_in(schema: Any) -> Subject:
    match schema:
        case {"description": str(description), "properties": {"commit": {"const": str(commit)}}}:
            return {"commit": commit, "diff": description.rpartition(" ")[2]}
    return {}


def _parse(template: str, text: str) -> re.Match[str] | None:
    return re.fullmatch(re.sub(_FIELD, r"(?P<\1>.+?)", template.replace(".", r"\.")), text)
