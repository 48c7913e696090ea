"""Fit a recorded value to classes and annotations that a deployment has changed.

A step's result may be replayed by newer code than recorded it. A *shape* is the validator for a type
annotation. A class's *stamps* are checksums of its fields' types, which show what has changed since.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Mapping, Set
from contextlib import suppress
from typing import Any

import msgspec

from tessera.core.documents.plain_json import InvalidValue, plain_json
from tessera.durable.stored import custom, objects
from tessera.durable.validation import shapes, values
from tessera.durable.validation.shape_builder import ANY, class_of, shape_of


def fits(value: Any, shape: shapes.Shape) -> bool:
    """Return True if a value has the given type. A model counts by its class, and is not validated."""
    if shape is ANY or type(value) is getattr(shape, "hint", None):
        return True
    kind = class_of.get(shape)
    match shape:
        case shapes.Alias():
            return fits(value, shape.inner)
        case shapes.Choice():
            return any(fits(value, member) for member in shape.members)
        case shapes.Array():
            is_array = isinstance(value, Set if shape.build in (set, frozenset) else list | tuple | deque)
            return is_array and (
                set(map(type, value)) == {getattr(shape.item, "hint", None)}
                or all(fits(item, shape.item) for item in value)
            )
        case shapes.Dictionary():
            return isinstance(value, Mapping) and all(
                fits(key, shape.key) and fits(item, shape.item) for key, item in value.items()
            )
        case shapes.Record():
            return isinstance(value, kind or list | tuple) and _fields_fit(value, shape, kind)
    if kind and isinstance(value, kind) and type(value) is not bool:
        return True
    generic = getattr(kind, "__pydantic_generic_metadata__", None)
    if kind and generic and isinstance(value, generic["origin"] or ()):  # SDKs omit the type arguments
        fields = objects.declared(kind) or {}
        unbound = objects.declared(generic["origin"]) or {}
        bound = {name: field.hint for name, field in fields.items() if field.hint != unbound[name].hint}
        return objects.allows_extra(kind) or all(
            has_type(getattr(value, name), bound[name]) for name in bound
        )
    with suppress(InvalidValue):
        is_numpy = custom.built_in_name(type(value)) == "numpy.generic"
        if not is_numpy or type(value := value.item()) is not kind:
            values.round_trip(value, shape)
        return True
    return False


def _fields_fit(value: Any, shape: shapes.Record, kind: type | None) -> bool:
    """Return True if each field of a value has its type, and no required field is missing."""
    if kind is None:
        value = {str(index): item for index, item in enumerate(value)}
    if kind not in (None, dict):
        value = objects.state_of(value)
    elif value.keys() - {field.name for field in shape.fields}:
        return False
    return all(
        value[field.name] is msgspec.UNSET or fits(value[field.name], field.shape)
        if field.name in value
        else not (field.name and field.required)
        for field in shape.fields
    )


def has_type(value: Any, hint: Any) -> bool:
    """Return True if a value matches an annotation, or if the annotation cannot be checked."""
    try:
        return hint is Any or fits(value, shape_of(hint))
    except (InvalidValue, NameError):
        return True


def adapted(value: Any, hint: Any) -> Any:
    """Return a value, converted if it does not match its annotation, or raise `InvalidValue`."""
    return value if has_type(value, hint) else validated(plain_json(value), hint)


def validated(data: Any, hint: Any) -> Any:
    """Convert JSON to a type by validation. Raise `InvalidValue` if a renamed field would lose its value."""
    value = values.from_json(data, hint)
    check_names(data, value)
    return value


def check_names(data: Any, value: Any) -> None:
    """Raise `InvalidValue` if converting `data` to `value` replaced a renamed field by its default."""
    if data is value or not isinstance(data, list | dict):
        return
    kind: Any = type(value)
    pairs: Any = ()
    if getattr(kind, "__pydantic_root_model__", False):
        pairs = [(data, value.root)]
    elif isinstance(data, list):
        pairs = zip(data, value, strict=False) if isinstance(value, list | tuple | deque) else ()
    elif fields := objects.declared(kind):
        names = {key: name for name, field in fields.items() for key in (name, field.key, *field.aliases)}
        items_by_field = {names[key]: item for key, item in data.items() if key in names}
        set_fields = {*items_by_field, *getattr(value, "__pydantic_fields_set__", ())}
        tag = getattr(getattr(kind, "__struct_config__", None), "tag_field", None)
        gained = [name for name in fields if name not in set_fields and fields[name].key]
        if gained and (lost := data.keys() - {*names, tag}):
            serializers = getattr(getattr(kind, "__pydantic_decorators__", None), "model_serializers", None)
            _reject_rename(kind, () if serializers else lost, gained)  # a serializer chooses its own keys
        pairs = [(item, getattr(value, name, None)) for name, item in items_by_field.items()]
    elif isinstance(value, Mapping):
        pairs = [(data.get(str(key)), item) for key, item in value.items()]
    for pair in pairs:
        check_names(*pair)


def _reject_rename(kind: type, lost: Collection[str], gained: Collection[str]) -> None:
    if lost and gained:
        raise InvalidValue(
            f"{kind.__name__} no longer has this field but has gained {min(gained)!r}, so the recorded value "
            "would be lost. Keep the old field, or give the new one the old name as an alias"
        ).inside(min(lost))


def migrate(
    kind: Any,
    old: dict[str, int],
    data: Any,
    state: dict[str, Any],
    extra: dict[str, Any],
    explicit: set[str],
) -> None:
    """Update an object's recorded `state`, `extra` and `explicit` fields for a class that has changed.

    `old` holds the class's stamps when it was recorded, and `data` is the object's JSON.
    """
    fields = objects.declared(kind) or {}
    new = dict(objects.stamps(kind))
    lost = {name: state.pop(name) for name in old if name not in fields and name in state}
    fresh = None  # supplies what the class computes for itself
    with suppress(InvalidValue):
        fresh = values.from_json(plain_json(data), kind)
    computed = {} if fresh is None else objects.state_of(fresh)
    gained = []
    for name, field in fields.items():
        if name not in old:
            if source := next((key for key in (name, *field.aliases) if key in lost or key in extra), None):
                state[name] = (lost if source in lost else extra).pop(source)
                if source in explicit:
                    explicit.add(name)
            elif name in computed or field.default:
                is_given = name in getattr(fresh, "__pydantic_fields_set__", ())
                if not is_given:
                    gained.append(name)
                state[name] = field.default() if field.default and name not in computed else computed[name]
                continue
            else:
                raise InvalidValue("is required, but was not recorded. Give it a default").inside(name)
        if name in state and old.get(name) != new[name]:
            try:
                state[name] = adapted(state[name], field.hint)
            except InvalidValue as error:
                if name in computed:
                    state[name] = computed[name]
                elif not objects.allows_extra(kind):  # an SDK's values need not match their annotations
                    raise error.inside(name) from None
    _reject_rename(kind, [name for name in lost if name in explicit or lost[name] is not None], gained)
    if objects.allows_extra(kind):
        extra |= {name: item for name, item in lost.items() if name in explicit}
    state |= {name: item for name, item in computed.items() if name not in state and name not in fields}
    state |= {name: state.pop(name) for name in fields if name in state}  # in the new order
    explicit &= {*state, *extra}
