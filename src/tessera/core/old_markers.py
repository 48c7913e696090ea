"""Read and write the markers with which earlier releases gave questions and notes a meaning.

Those releases used a text's wording, a schema's `$comment` or an author's name. Their rows and exports are
decoded here. A marker is read only if no meaning was stored, and a new request's wording is never one. The
strings in this module are a stored format, and must not change.
"""

from __future__ import annotations

import re
from typing import Any, Final

import msgspec

from tessera.core.limits import WORKER_CHARS_MAX
from tessera.core.purposes import RESERVED_FIELDS, NoteKind, Purpose, Subject

APPROVAL_PREFIX: Final = "May the agent"
LONG_REQUEST: Final = "The request is too long to show here. Read it in {}"
SESSION_ENDING: Final = "\n(tessera open {})"
NOTE_TEXTS: Final[dict[NoteKind, str]] = {
    "revocation": 'The answer "always" to question {subject} is revoked.',
    "issue_closed": "The issue was closed or lost its label.",
    "issue_reopened": "The issue is open and has its label again.",
}
PROBLEM_ENDING: Final = "Can you mend that? Then it lands by itself."
_PERSON: Final = " (person)"
_INCOMPLETE: Final = "\nnote: the program's description is incomplete, so only a prompt answer can be used"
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


def meaning(purpose: str | None, subject: str | None, text: str, schema: str | None) -> tuple[str, Subject]:
    """Return the purpose and subject of a stored question, given its columns."""
    if purpose == "general" or (purpose and subject):
        return purpose, msgspec.json.decode(subject or "{}")
    return question_in(text, msgspec.json.decode(schema or "null"))


def question_in(text: str, schema: Any) -> tuple[Purpose, Subject]:
    """Return the purpose and subject that the markers in a question's text and answer schema stand for."""
    match schema:
        case {"$comment": str(comment)}:
            for purpose, template in _COMMENTS:
                if found := _parse(template, comment):
                    return purpose, found.groupdict() | _reviewed_in(schema)
        case {"enum": ["allow", *_]}:
            for purpose, pattern in _APPROVALS:
                if found := re.match(pattern, text, re.DOTALL):
                    return purpose, {name: value for name, value in found.groupdict().items() if value}
        case {"enum": ["land"]}:
            return "take_over", {}
    if text.endswith(PROBLEM_ENDING):
        return "problem", {"kind": "target-fails" if "fails without the branch too" in text else "checkout"}
    return "session" if SESSION_ENDING.partition("{")[0] in text else "general", {}


def note_in(text: str, author: str | None) -> tuple[NoteKind, str | None]:
    """Return the kind and subject that the markers in a note's text and author stand for."""
    for kind, template in NOTE_TEXTS.items():
        if found := _parse(template, text):
            return kind, found.groupdict().get("subject")
    return "message" if is_person(author) else "general", None


def is_withdrawal(purpose: str, author: str | None, asker: str | None) -> bool:
    """Return True if an answer by `author` is an earlier release's way to withdraw a question."""
    is_askers = purpose in ("problem", "pull_request") and author is not None and author == asker
    return is_askers or (purpose != "general" and author == withdrawer(purpose))


def withdrawer(purpose: str) -> str:
    """Return the author by which older workers recognize that a question was withdrawn."""
    return _WITHDRAWERS.get(purpose, _WITHDRAWER)


def person(name: str) -> str:
    """Return the author by which older workers recognize a message from the person called `name`."""
    return name.removesuffix(_PERSON)[: WORKER_CHARS_MAX - len(_PERSON)] + _PERSON


def is_person(author: str | None) -> bool:
    """Return True if `author` marks a note as a person's message."""
    return str(author).endswith(_PERSON)


def permission_text(subject: Subject) -> str:
    """Return the text by which older workers look up the answer to a permission request."""
    facts = "".join(f"\n{name}: {subject[name]}" for name in ("in", "files", "with") if name in subject)
    ending = _INCOMPLETE if "incomplete" in subject else ""
    return f"{APPROVAL_PREFIX} {subject['action']} this? {subject.get('what', '')}{facts}{ending}"


def tagged(schema: Any, purpose: Purpose, subject: Subject) -> Any:
    """Return an answer schema with the `$comment` by which older workers recognize its question."""
    if purpose == "review" and isinstance(schema, dict):
        schema = schema | {"description": f"A verdict on the diff {subject.get('diff')}"}
    for known, template in _COMMENTS:
        if known == purpose and subject.keys() >= set(re.findall(_FIELD, template)):
            return (schema if isinstance(schema, dict) else {}) | {"$comment": template.format_map(subject)}
    return schema


def declared(operation: str, fields: dict[str, Any]) -> dict[str, Any]:
    """Return a request's fields, so that the store cannot mistake them for an older worker's markers.

    An ordinary request declares that it is ordinary only if it resembles a marker, because older services
    reject the fields that they do not know.
    """
    reserved = RESERVED_FIELDS.get(operation)
    if not reserved:
        return fields
    fields = {name: value for name, value in fields.items() if value or name not in reserved}
    author = str(fields.get("worker"))
    if operation == "answer":
        return {"withdraw": False} | fields if author in (_WITHDRAWER, *_WITHDRAWERS.values()) else fields
    return {"kind": "general"} | fields if operation == "note" and is_person(author) else fields


def _reviewed_in(schema: Any) -> Subject:
    match schema:
        case {"description": str(description), "properties": {"commit": {"const": str(commit)}}}:
            return {"commit": commit, "diff": description.rpartition(" ")[2]}
    return {}


def _parse(template: str, text: str) -> re.Match[str] | None:
    return re.fullmatch(re.sub(_FIELD, r"(?P<\1>.+?)", template.replace(".", r"\.")), text)
