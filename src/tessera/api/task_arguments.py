"""Convert the short ways to describe a task into the fields of a request.

A request calls the task's input `brief`. Python callers may write `input` instead, pass it by position, or
give plain words in place of a JSON object.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from tessera.core import running_labels, text_tasks
from tessera.core.errors import InvalidRequest, NotFound

CANCEL_REASON: Final = "cancelled by its caller"
_FORMS: Final = 'use enqueue("jobs", "words"), enqueue("jobs", {...}) or enqueue("jobs", "kind", {...})'


def task_fields(
    spec: Mapping[str, Any] | str | None, values: Sequence[Any], keywords: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the request for the arguments of `Tessera.enqueue`."""
    inherited = running_labels.current()
    if isinstance(spec, str):
        fields = _with_positional(spec, values, with_brief(running_labels.added_to(keywords, inherited)))
    elif values:
        raise TypeError(f"the first argument is not the name of a queue: {_FORMS}")
    else:
        fields = running_labels.added_to({**(spec or {}), **keywords}, inherited)
        if "input" not in fields:
            return fields  # the protocol's own fields have no defaults
        fields = with_brief(fields)
    if isinstance(fields["brief"], str):
        fields |= text_tasks.fields(fields["brief"], fields.get("labels"))
    return {"kind": text_tasks.DEFAULT_KIND, **fields}


def with_proof(fields: dict[str, Any], command: str | None) -> dict[str, Any]:
    """Return the request for a coding task with the proof `command`, if there is one."""
    if command is None:
        return fields
    from tessera.changes import proofs  # few programs need it

    if not isinstance(fields.get("brief"), dict):
        raise InvalidRequest("proof: the task's input must be words or a dict")
    return fields | {"brief": proofs.added_to(fields["brief"], command)}


def _with_positional(queue: str, values: Sequence[Any], keywords: Mapping[str, Any]) -> dict[str, Any]:
    names = ("kind", "brief") if len(values) > 1 or "brief" in keywords else ("brief",)
    positional = {"queue": queue, **dict(zip(names, values, strict=False))}
    if len(values) > len(names) or positional.keys() & keywords.keys():
        raise TypeError(f"too many arguments: {_FORMS}")
    if not values and "brief" not in keywords:
        raise TypeError(f"the task's input is missing: {_FORMS}")
    return {**positional, **keywords}


def with_brief(task: Any) -> Any:
    """Rename a task's `input` to `brief`. Leave anything invalid for request validation to reject."""
    if not isinstance(task, Mapping) or "input" not in task:
        return task
    fields = dict(task)
    fields["brief"] = brief_or_input(fields.get("brief"), fields.pop("input"))
    return fields


def with_briefs(tasks: Any) -> Any:
    """List tasks with each `input` renamed to `brief`. Leave anything invalid for validation to reject."""
    if isinstance(tasks, str) or not isinstance(tasks, Iterable):
        return tasks
    listed = []
    for task in tasks:
        if type(task) is dict and "input" not in task:
            listed.append(task)
        else:
            listed.append(with_brief(task))
    return listed


def batch_fields(tasks: Any) -> Any:
    """Return the tasks of the request for `Tessera.enqueue_batch`."""
    listed = with_briefs(tasks)
    inherited = running_labels.current()
    if not (inherited and isinstance(listed, list)):
        return listed
    return [running_labels.added_to(task, inherited) for task in listed]


def with_definition(error: NotFound) -> NotFound:
    """Return `error`, with the call that creates the queue if that is what does not exist."""
    missing = re.search(r"no queue (\S+): define it first$", error.detail)
    return NotFound(f'{error.detail}, with store.define_queue("{missing[1]}")') if missing else error


def brief_or_input(brief: Any, input: Any) -> Any:
    """Return whichever is not None. Raise `InvalidRequest` if both are given."""
    if brief is not None and input is not None:
        raise InvalidRequest("`input` is another name for `brief`: pass only one of them")
    return input if brief is None else brief
