"""Generate `tessera.api.typed_arguments`: `TypedDict`s for the library's keyword arguments."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final, Literal, get_args, get_origin, get_type_hints

from msgspec import Raw, Struct, UnsetType

from generators.writing import PACKAGE, tidied
from tessera import models

HOME: Final = PACKAGE / "api" / "typed_arguments.py"
HEAD: Final = '''\
"""Types of the library's keyword arguments, for editors and type checkers.

The request models validate the values. Generated from those models by `make generate`; do not edit.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, TypedDict
'''
# Each generated class with its source model, base class and docstring.
CLASSES: Final[dict[str, tuple[type[Struct], str, str]]] = {
    "QueueSettings": (models.DefineQueue, "", "The settings of a queue."),
    "TaskFields": (
        models.TaskSpec, "",
        "A task to enqueue; `queue`, `kind` and `brief` are required.",
    ),
    "ScheduleSettings": (models.DefineSchedule, "", "The settings of a schedule: its task and when it runs."),
    "LiteTaskFields": (
        models.LiteTaskSpec, "",
        "A task for a workspace's agents; the first five fields are required.",
    ),
    "GrantFields": (models.ApprovalBody, "", "The permissions of an API key."),
    "KeyFields": (models.IssueKeyBody, "GrantFields", "The permissions, name and approval of a new API key."),
    "TaskFilterFields": (
        models.TaskFilter, "", "Task search filters. An omitted filter matches every task."
    ),
}  # fmt: skip
# Fields whose type differs from the model's. None omits the field.
OVERRIDES: Final = {
    ("QueueSettings", "name"): None,  # a positional argument
    ("TaskFields", "brief"): "Any",
    ("ScheduleSettings", "name"): None,
    ("ScheduleSettings", "task"): "Mapping[str, Any]",
}


def files() -> dict[Path, str]:
    """Return the generated module, by path."""
    return {HOME: tidied("\n\n".join([HEAD, *map(_class_source, CLASSES)]), HOME)}


def _class_source(name: str) -> str:
    model, base, docstring = CLASSES[name]
    inherited = CLASSES[base][0].__struct_fields__ if base else ()
    kinds = get_type_hints(model)
    fields = {
        field: OVERRIDES.get((name, field), _type(kinds[field]))
        for field in model.__struct_fields__
        if field not in inherited
    }
    lines = [f"    {field}: {kind}" for field, kind in fields.items() if kind]
    return "\n".join([f'class {name}({base or "TypedDict"}, total=False):\n    """{docstring}"""\n', *lines])


def _type(kind: Any) -> str:
    """Return the annotation for a field type: lists become `Sequence`, and literals become `str`."""
    if kind is Raw:
        return "Any"
    if kind is type(None):
        return "None"
    if get_origin(kind) is Literal:
        return "str"
    if get_origin(kind) is dict:
        return f"Mapping[{', '.join(map(_type, get_args(kind)))}]"
    if get_origin(kind) is list:
        return f"Sequence[{_type(*get_args(kind))}]"
    if options := get_args(kind):
        return " | ".join(_type(option) for option in options if option is not UnsetType)
    return str(kind.__name__)
