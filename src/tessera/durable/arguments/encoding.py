"""Encode a call's arguments as a task's input, and decode them again."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple

import msgspec

from tessera.core.canonical_json import canonical
from tessera.core.documents.plain_json import InvalidValue
from tessera.core.errors import InvalidRequest
from tessera.core.limits import BRIEF_BYTES_MAX, LAYOUT_CHARS_MAX
from tessera.durable.arguments import describe, restore
from tessera.durable.validation import values
from tessera.durable.validation.shapes import Record

_KEPT_BY_JSON: Final = frozenset({str, int, bool, type(None)})
_LAYOUT_TOO_LARGE: Final = (
    f"the order of keys and the time zones take over {LAYOUT_CHARS_MAX >> 10} KiB. Store the data with "
    "app.store.put_blob, and pass its hash"
)


class TaskInput(NamedTuple):
    """A call's arguments as they are stored.

    Attributes:
        brief: The arguments as JSON, by name.
        layout: What that JSON loses, if anything.
        refusal: Why the task would not receive the same arguments. It is raised when the task is created, so
            that a replay gets past a call that its history already has.
    """

    brief: dict[str, Any]
    layout: str | None = None
    refusal: InvalidValue | None = None

    @property
    def fields(self) -> dict[str, Any]:
        """The input's fields in a request."""
        return {"brief": self.brief} if self.layout is None else {"brief": self.brief, "layout": self.layout}

    def require_exact(self) -> None:
        """Raise `InvalidValue` unless the task would receive the same arguments."""
        if self.refusal is not None:
            raise self.refusal


def encode(arguments: Mapping[str, Any], parameters: Record) -> TaskInput:
    """Encode arguments. Raise `InvalidValue` if one does not match its annotation, or is not data."""
    brief = {}
    originals = {}
    decoded = {}
    shapes = {field.name: field.shape for field in parameters.fields if field.name in arguments}
    for name, shape in shapes.items():
        value = arguments[name]
        try:
            brief[name], copy = values.round_trip(value, shape)
            if type(value) not in _KEPT_BY_JSON or type(copy) is not type(value):
                originals[name] = value
                decoded[name] = values.decode(_as_stored(brief[name]), shape)
        except InvalidValue as error:
            raise error.inside(name) from None
    try:
        layout = describe.layout_of(originals, decoded) if originals else None
    except InvalidValue as error:
        return TaskInput(brief, refusal=error)
    if layout is not None and len(layout) > LAYOUT_CHARS_MAX:
        return TaskInput(brief, refusal=InvalidValue(_LAYOUT_TOO_LARGE).inside("arguments"))
    return TaskInput(brief, layout)


def decode(brief: Any, layout: str | None, parameters: Record) -> dict[str, Any]:
    """Return the arguments of a stored input. Raise `InvalidValue` if they do not match the parameters."""
    arguments: dict[str, Any] = values.decode(brief, parameters)
    return restore.restored(arguments, layout) if layout else arguments


def _as_stored(data: Any) -> Any:
    """Return JSON data as a worker gets it back."""
    # The store rejects what has no canonical form. Only `continue_as_new` accepts it, and keeps it as it is.
    with suppress(InvalidRequest, ValueError):
        return msgspec.json.decode(canonical(msgspec.json.encode(data), "brief", BRIEF_BYTES_MAX))
    return data
