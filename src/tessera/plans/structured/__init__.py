"""Read plans in JSON, JSON Lines and CSV: the files of planning tools, and exports of issue trackers."""

from __future__ import annotations

from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.plans.model import Plan
from tessera.plans.structured import csv_formats, json_formats, unknown

_JSON: Final = {  # how to recognize each format by its first object, and how to read it
    json_formats.TASKMASTER: (json_formats.is_taskmaster, json_formats.read_taskmaster),
    json_formats.RALPH: (json_formats.is_ralph, json_formats.read_ralph),
    json_formats.TRELLO: (json_formats.is_trello, json_formats.read_trello),
    json_formats.BEADS: (json_formats.is_beads, json_formats.read_beads),
    json_formats.GITHUB: (json_formats.is_github, json_formats.read_github),
}
_CSV: Final = {  # how to recognize each format by its columns, how to read it, and the column of the titles
    csv_formats.JIRA: (csv_formats.is_jira, csv_formats.read_jira, csv_formats.JIRA_TITLE),
    csv_formats.LINEAR: (csv_formats.is_linear, csv_formats.read_linear, csv_formats.LINEAR_TITLE),
    csv_formats.ASANA: (csv_formats.is_asana, csv_formats.read_asana, csv_formats.ASANA_TITLE),
}
FORMATS: Final = (*_JSON, *_CSV)


def read(text: str, file: str, format: str | None = None) -> Plan | None:
    """Read a plan in one of `FORMATS`, which is detected from the content unless `format` is given.

    Return None if `text` is unstructured, such as Markdown or plain text. Raise `InvalidRequest` if it is
    structured data that is malformed or matches none of `FORMATS`.
    """
    if (
        format not in _CSV
        and (documents := json_formats.parse_records(text, file, is_required=bool(format))) is not None
    ):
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
    if head.lstrip().startswith(("{", "[")) and (documents := json_formats.beginning(head)):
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
