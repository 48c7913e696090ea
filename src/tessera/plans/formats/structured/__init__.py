"""Read plans in JSON, JSON Lines and CSV: the files of planning tools, and exports of issue trackers."""

from __future__ import annotations

from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.plans.formats.structured import (
    asana,
    beads,
    csv_formats,
    jira,
    json_formats,
    linear,
    ralph,
    records,
    taskmaster,
    trello,
    unknown,
)
from tessera.plans.model import Plan

_JSON: Final = {  # how to recognize each format by its first object, and how to read it
    taskmaster.TASKMASTER: (taskmaster.is_taskmaster, taskmaster.read_taskmaster),
    ralph.RALPH: (ralph.is_ralph, ralph.read_ralph),
    trello.TRELLO: (trello.is_trello, trello.read_trello),
    beads.BEADS: (beads.is_beads, beads.read_beads),
    json_formats.GITHUB: (json_formats.is_github, json_formats.read_github),
}
_CSV: Final = {  # how to recognize each format by its columns, how to read it, and the column of the titles
    jira.JIRA: (jira.is_jira, jira.read_jira, jira.JIRA_TITLE),
    linear.LINEAR: (linear.is_linear, linear.read_linear, linear.LINEAR_TITLE),
    asana.ASANA: (asana.is_asana, asana.read_asana, asana.ASANA_TITLE),
}
FORMATS: Final = (*_JSON, *_CSV)


def read(text: str, file: str, format: str | None = None) -> Plan | None:
    """Read a plan in one of `FORMATS`, which is detected from the content unless `format` is given.

    Return None if `text` is unstructured, such as Markdown or plain text. Raise `InvalidRequest` if it is
    structured data that is malformed or matches none of `FORMATS`.
    """
    if format not in _CSV and (documents := records.parse(text, file, is_required=bool(format))) is not None:
        format = format or _json_format(documents)
        if not format:
            raise unknown.json_error(documents, file, FORMATS)
        _, read_documents = _JSON[format]
        return read_documents(documents, file)
    name = format or _csv_format(text)
    if name in _CSV:
        matches, read_rows, title = _CSV[name]
        header = csv_formats.find_header(text, matches) or csv_formats.find_header(text, {title}.issubset)
        if header is None:
            raise InvalidRequest(f"{file}:1: not a {name} export: the column {title!r} is missing")
        plan = read_rows(csv_formats.rows_below(text, file, header))
        csv_formats.warn_of_totals(plan)
        return plan
    unknown.refuse_other_data(text, file, FORMATS)
    return None


def recognize(head: str) -> str | None:
    """Return the format of a file from its beginning, or None if it is not one of `FORMATS`."""
    if head.lstrip().startswith(("{", "[")) and (documents := records.beginning(head)):
        return _json_format(documents)
    return _csv_format(head)


def _csv_format(text: str) -> str | None:
    return next(
        (name for name, (matches, _, _) in _CSV.items() if csv_formats.find_header(text, matches)), None
    )


def _json_format(documents: list[object]) -> str | None:
    if not documents:
        return json_formats.GITHUB  # `gh` prints an empty array if no issue matches
    first = documents[0] if isinstance(documents[0], dict) else {}
    return next((name for name, (matches, _) in _JSON.items() if matches(first)), None)
