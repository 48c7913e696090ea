"""Detect a plan file and enqueue its open items.

A plan is a to-do list, such as a Markdown checklist or an issue tracker's export.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options
from tessera.core import text_tasks
from tessera.core.errors import InvalidRequest
from tessera.core.limits import DEPENDENCIES_PER_TASK_MAX
from tessera.plans import structured
from tessera.plans.records.task_files import TABLES, TaskFile
from tessera.plans.structured import csv_formats, json_formats, json_records

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.plans.model import Plan

_TASK_FIELDS: Final = frozenset({"queue", "kind", "brief"})
_BOX: Final = r"(?:[-*+]|\d+[.)]) \[[ xX]\] "
_LIST_ITEM: Final = re.compile(r"^(?:[-*+] |\d+[.)] |\|[ :]*-|##+ |<task)", re.MULTILINE)
_MARKDOWN_START: Final = re.compile(rf"#+ |---\s|<!--|[-*+] |{_BOX}|\[[ xX]\] +\w")
_CHECKLIST: Final = re.compile(rf'[^"]*?^{_BOX}', re.MULTILINE)  # not inside a quoted cell
# Two lines of words. A column name is shorter, and a title is followed by an empty row or by a header.
_LINE_LIST: Final = re.compile(
    r'[^\s",;|]+(?: [^\s",;|]+){2,} *(?:\r\n?|\n)[^\s",;|]+ (?:[^\r\n",;|\t]|, )+(?:[\r\n]|$)'
)


def is_plan(file: TaskFile, defaults: Mapping[str, str]) -> bool:
    """Return True if `file` is a plan (such as a Markdown checklist), not a JSON or CSV task file.

    Only the file's name and its beginning are examined.
    """
    head = file.text.beginning.lstrip()
    if head.startswith("```"):
        return True
    if file.name.lower().endswith((".md", ".markdown")):
        return not _has_task_fields(head)
    if format := structured.recognize(head):
        # Workers may rely on the fields of an issue or a story being its brief.
        is_array = format == json_formats.GITHUB or (format == json_formats.RALPH and head.startswith("["))
        has_own_briefs = is_array and ("kind" in defaults or "queue" not in defaults)
        return not has_own_briefs and not _has_task_fields(head)
    is_json = head.startswith(("{", "[")) and not _MARKDOWN_START.match(head)
    if is_json or file.name.lower().endswith(TABLES) or _has_task_fields(head):
        return False
    if _MARKDOWN_START.match(head):
        return head.startswith(("[", "---")) or bool(_LIST_ITEM.search(head))
    return bool(_LINE_LIST.match(head) or _CHECKLIST.match(head))


def is_plain_list(plan: TaskFile) -> bool:
    """Return True if a plan is only lines of words, without any of Markdown's structure."""
    head = plan.text.beginning.lstrip()
    is_markdown = plan.name.lower().endswith((".md", ".markdown")) or _MARKDOWN_START.match(head)
    return bool(_LINE_LIST.match(head)) and not is_markdown and not _LIST_ITEM.search(head)


def read(file: TaskFile, format: str | None, encoding: str | None) -> Plan:
    """Read a plan from an open file, which may be a pipe."""
    from tessera.plans import importer

    if file.name != "-" and Path(file.name).is_file():
        return importer.read_plan(Path(file.name), format, encoding)
    name = "<stdin>" if file.name == "-" else file.name
    pieces = []
    while piece := file.text.read():
        if file.text.bytes_read > importer.BYTES_MAX:
            raise InvalidRequest(f"{name}: the plan is larger than {importer.BYTES_MAX >> 20} MiB. Split it")
        pieces.append(piece)
    return importer.parse_plan(importer.decode_plan("".join(pieces).encode(), name, "utf-8"), name, format)


def enqueue(
    store: Tessera,
    emit: Any,
    plan: Plan,
    name: str,
    defaults: Mapping[str, str],
    *,
    dry_run: bool,
    in_words: bool = False,
) -> list[str]:
    """Store the open items of a plan and return their ids, or only describe them if `dry_run` is set.

    With `in_words`, items become tasks in words, unless they have the fields of a tracker's export.
    """
    from tessera.cli.common import plan_readings
    from tessera.plans import matching, preview, storing, tasks
    from tessera.team.supervisor.advice import Advice
    from tessera.team.supervisor.reruns import Reruns

    if "queue" not in defaults:
        raise click.UsageError(f"{name} is a plan ({plan.format}): pass --queue to choose its queue")
    plan = plan_readings.settled(plan, lambda: matching.stored_unasked(store, plan, defaults["queue"]))
    for item in plan.items:
        item.effect_class = item.effect_class or defaults.get("effect_class")
    planned = tasks.of(plan, defaults["queue"], defaults.get("kind", "task"))
    if any(task.is_join for task in planned) and any(item.follows for item in plan.items):
        click.echo(
            f"warning: {name}: the tasks run one at a time, because enqueue-batch cannot wait for a phase of "
            f"more than {DEPENDENCIES_PER_TASK_MAX} tasks. `tessera up` has no such limit",
            err=True,
        )
        plan.is_sequential = True
        planned = tasks.of(plan, defaults["queue"], defaults.get("kind", "task"))
    if join := next((task for task in planned if task.is_join), None):
        raise InvalidRequest(
            f"{join.item.place}: {join.item.label} depends on more than {DEPENDENCIES_PER_TASK_MAX} tasks, "
            "the limit for enqueue-batch. Split the plan, or use `tessera up`, which has no such limit"
        )
    for task in planned:  # workers may rely on an export's fields being in the brief
        task.request["brief"] = {**task.item.record, **task.request["brief"]}
        if in_words and not task.item.record:
            task.request["labels"] = {text_tasks.LABEL: text_tasks.TEXT}
        if "depends_on" in task.request:
            task.request["needs"] = []  # `storing` fills in the stored ids
        if "recipient" in defaults:
            task.request["recipient"] = defaults["recipient"]
    history = Reruns(store, plan, defaults["queue"], None, Advice(), ()).history
    if dry_run:
        counts = storing.compare(store, plan, planned, defaults["queue"], history)
        if options.wants_json():
            emit({"tasks": [task.request for task in planned]})
        else:
            click.echo(preview.tree(plan, planned, counts))
    else:
        counts = storing.store(store, plan, planned, defaults["queue"], history)
        for warning in preview.warnings(plan):
            click.echo(warning, err=True)
    click.echo(preview.summary(name, plan, planned, counts), err=True)
    if dry_run:
        return []
    return [task.task_id for task in planned if counts.statuses[task.item] is not storing.Status.HELD]


def _has_task_fields(head: str) -> bool:
    """Return True if a file that starts with `head` has a `queue`, `kind` or `brief` field.

    The fields are looked up in the first JSON object or in the CSV header.
    """
    if head.startswith(("{", "[")):
        return any(
            isinstance(first, dict) and first.keys() & _TASK_FIELDS for first in json_records.beginning(head)
        )
    return csv_formats.find_header(head, lambda names: not names.isdisjoint(_TASK_FIELDS)) is not None
