"""Read plans in JSON, JSON Lines and CSV: the files of planning tools, and exports of issue trackers."""

from __future__ import annotations

from typing import Final, cast

from tessera.core.errors import InvalidRequest
from tessera.plans.formats.structured import (
    asana,
    beads,
    github,
    jira,
    linear,
    ralph,
    records,
    tables,
    taskmaster,
    trello,
    unknown,
)
from tessera.plans.model import Plan

_JSON: Final = {module.NAME: module for module in (taskmaster, ralph, trello, beads, github)}
_CSV: Final = {module.NAME: module for module in (jira, linear, asana)}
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
        return cast(Plan, _JSON[format].read(documents, file))
    for name, module in _CSV.items():
        if format == name or (format is None and tables.header(text, module.matches)):
            header = tables.header(text, module.matches) or tables.header(text, {module.TITLE}.issubset)
            if header is None:
                raise InvalidRequest(f"{file}:1: not a {name} export: the column {module.TITLE!r} is missing")
            plan = cast(Plan, module.read(tables.rows(text, file, header)))
            tables.warn_of_totals(plan)
            return plan
    unknown.refuse_other_data(text, file, FORMATS)
    return None


def recognize(head: str) -> str | None:
    """Return the format of a file from its beginning, or None if it is not one of `FORMATS`."""
    if head.lstrip().startswith(("{", "[")) and (documents := records.beginning(head)):
        return _json_format(documents)
    return next((name for name, module in _CSV.items() if tables.header(head, module.matches)), None)


def _json_format(documents: list[object]) -> str | None:
    if not documents:
        return github.NAME  # `gh` prints an empty array if no issue matches
    first = documents[0] if isinstance(documents[0], dict) else {}
    return next((name for name, module in _JSON.items() if module.matches(first)), None)
