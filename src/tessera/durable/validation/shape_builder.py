"""Build a `Shape`, which validates JSON and converts it to a Python value, from a type annotation."""

from __future__ import annotations

import collections
import collections.abc as abc
import dataclasses
import sys
import typing
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import PurePath
from types import NoneType, SimpleNamespace, UnionType
from typing import Annotated, Any, Final, TypeVar, get_args, get_origin
from weakref import WeakKeyDictionary

import msgspec

from tessera.core.annotations import annotations_of
from tessera.core.documents.plain_json import InvalidValue, is_pydantic
from tessera.durable.stored.custom import has_codec
from tessera.durable.validation.hints import Keyed, evaluate
from tessera.durable.validation.shapes import (
    Alias,
    Array,
    Choice,
    Converted,
    Dictionary,
    Field,
    Pydantic,
    Record,
    Scalar,
    Shape,
)

ANY: Final = Shape()
_SHAPES_CACHED_MAX: Final = 2048
_ARRAYS: Final[dict[Any, Callable[[Any], Any]]] = {
    **dict.fromkeys((list, abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list),
    **dict.fromkeys((set, abc.Set, abc.MutableSet), set),
    frozenset: frozenset,
    collections.deque: collections.deque,
}
_MAPPINGS: Final = (dict, abc.Mapping, abc.MutableMapping)
_QUALIFIERS: Final = ("Required", "NotRequired", "ReadOnly", "Final")
_PYDANTIC_PACKAGES: Final = ("pydantic", "pydantic_core", "annotated_types")

Variables = Mapping[Any, Any]  # the types of a generic class's type variables
# The key includes the type's text, because unions with the same members in another order are equal.
_shapes: dict[tuple[Any, str], Shape] = {}
class_of: WeakKeyDictionary[Shape, type] = WeakKeyDictionary()  # the class of the values that a shape gives


def shape_of(hint: Any, namespace: Mapping[str, Any] | None = None) -> Shape:
    """Return the `Shape` that validates JSON and converts it to the type `hint`.

    Args:
        hint: The type.
        namespace: Local names for resolving annotations inside `hint`. The result is cached, so later
            calls need no namespace.

    Raises:
        InvalidValue: The type cannot be stored as JSON.
        NameError: An annotation inside it uses an unknown name.
    """
    key = (hint, "" if type(hint) is type else repr(hint))
    try:
        return _shapes[key]
    except KeyError:
        if len(_shapes) >= _SHAPES_CACHED_MAX:
            _shapes.clear()
        return _shapes.setdefault(key, _Builder(namespace or {}).shape(hint, {}))
    except TypeError:  # the type is not hashable
        return _Builder(namespace or {}).shape(hint, {})


def result_shape(hint: Any, namespace: Mapping[str, Any]) -> Shape:
    """Return the `Shape` of a task's return annotation, which may include classes that have a codec."""
    try:
        return shape_of(hint, namespace)
    except InvalidValue:
        return _Builder(namespace, codecs=True).shape(hint, {})


class _Encoded(Shape):
    """A class that only its codec can restore, so that no plain JSON matches it."""

    def decode(self, data: Any) -> Any:
        raise InvalidValue(f"expected {class_of[self].__name__}, got {type(data).__name__}")


class _Builder:
    """Builds the shapes of one annotation. With `codecs`, it accepts classes that only a codec can store."""

    def __init__(self, namespace: Mapping[str, Any], *, codecs: bool = False) -> None:
        self._namespace = namespace
        self._codecs = codecs
        self._started: list[tuple[Any, Shape]] = []  # types that may refer to themselves

    def shape(self, hint: Any, variables: Variables) -> Shape:
        """Return the shape of a type. `variables` maps its type variables to types, and is often empty."""
        hint = _substituted(hint, variables)
        origin = get_origin(hint) or hint
        arguments = get_args(hint)
        if hint is Any or hint is object:
            return ANY
        if started := next((shape for other, shape in self._started if other == hint), None):
            return started
        if isinstance(hint, TypeVar):
            return self.shape(hint.__bound__ or Any, {})
        if isinstance(hint, Keyed):
            keyed = Record(dict, unknown="keep")
            keyed.fields = [
                Field(key, key, self.shape(part, {}), required=True) for key, part in hint.hints.items()
            ]
            return keyed
        if origin is Annotated:
            return self._annotated(hint)
        if getattr(origin, "_name", None) in _QUALIFIERS:
            return self.shape(arguments[0], {}) if arguments else ANY
        if origin is typing.Union or origin is UnionType:
            members = [self.shape(member, {}) for member in arguments if member is not msgspec.UnsetType]
            return Choice(sorted(members, key=lambda member: member is ANY))
        if hasattr(hint, "__supertype__"):
            return self.shape(hint.__supertype__, {})
        if type(origin).__name__ == "TypeAliasType":
            return self._alias(hint, origin)
        if isinstance(origin, type):
            return self._container(hint, origin, arguments) or self._instance(hint, origin)
        return _scalar(NoneType if hint is None else hint)

    def _container(self, hint: Any, origin: type, arguments: tuple[Any, ...]) -> Shape | None:
        if origin in _ARRAYS:
            return Array(_ARRAYS[origin], self.shape(arguments[0] if arguments else Any, {}))
        if origin in _MAPPINGS:
            return Dictionary(*(self.shape(part, {}) for part in arguments or (Any, Any)))
        if origin is not tuple:
            return None
        if not hasattr(hint, "__args__") or arguments[1:] == (...,):
            return Array(tuple, self.shape(arguments[0] if arguments else Any, {}))
        record = Record(lambda items: tuple(items.values()), as_array=True)
        record.fields = [
            Field(str(index), str(index), self.shape(part, {}), required=True)
            for index, part in enumerate(arguments)
        ]
        return record

    def _instance(self, hint: Any, kind: type) -> Shape:
        try:
            shape = self._class(hint, kind)
        except InvalidValue:
            if not (self._codecs and has_codec(kind)):
                raise
            shape = _Encoded()
        class_of[shape] = dict if hasattr(kind, "__required_keys__") else kind
        return shape

    def _class(self, hint: Any, kind: type) -> Shape:
        if is_pydantic(kind):
            return self._pydantic(hint)
        if issubclass(kind, PurePath):
            return Converted(Scalar(str), kind)
        if issubclass(kind, msgspec.Struct):
            return self._struct(hint, kind)
        if dataclasses.is_dataclass(kind):
            return self._dataclass(hint, kind)
        if issubclass(kind, dict) and hasattr(kind, "__required_keys__"):
            return self._typed_dict(hint, kind)
        if issubclass(kind, tuple) and hasattr(kind, "_fields"):
            return self._named_tuple(hint, kind)
        return _scalar(hint)

    def _annotated(self, hint: Any) -> Shape:
        base, *notes = get_args(hint)
        packages = {type(note).__module__.partition(".")[0] for note in notes}
        if any(map(is_pydantic, notes)) or ("pydantic" in sys.modules and packages & {*_PYDANTIC_PACKAGES}):
            notes = [part for note in notes for part in _without_field_settings(note)]
            return self._pydantic(Annotated[(base, *notes)] if notes else base)
        inner = self.shape(base, {})
        if not any(isinstance(note, msgspec.Meta) for note in notes):
            return inner
        if isinstance(inner, Scalar):
            return _scalar(hint)
        if isinstance(inner, Array | Dictionary):  # msgspec checks the length
            outline = _scalar(Annotated[(list if isinstance(inner, Array) else dict, *notes)])
            return Converted(outline, inner.decode, inner.schema(()))
        return inner

    def _pydantic(self, hint: Any) -> Shape:
        try:
            adapter = sys.modules["pydantic"].TypeAdapter(hint)
            if not adapter.pydantic_complete:
                if hasattr(hint, "model_rebuild"):
                    hint.model_rebuild(_types_namespace=self._namespace or None)
                adapter.rebuild()
        except (TypeError, RuntimeError) as error:
            raise InvalidValue(f"Pydantic cannot validate {_name(hint)}: {error}") from None
        return Pydantic(adapter)

    def _alias(self, hint: Any, alias: Any) -> Shape:
        shape = Alias()
        self._started.append((hint, shape))
        owner = SimpleNamespace(__module__=alias.__module__, __qualname__=alias.__name__)
        value = evaluate(alias.__value__, owner, {**self._namespace, alias.__name__: alias})
        variables = dict(zip(alias.__type_params__, get_args(hint), strict=False))
        shape.inner = self.shape(value, variables)
        return shape

    def _struct(self, hint: Any, kind: Any) -> Shape:
        config = kind.__struct_config__
        record = Record(
            lambda fields: kind(**{name: item for name, item in fields.items() if name}),
            as_array=config.array_like,
            unknown="forbid" if config.forbid_unknown_fields else "ignore",
        )
        shapes = self._fields(hint, record, kind.__struct_fields__)
        if config.tag is not None:
            tag = Scalar(getattr(typing, "Literal")[config.tag])  # noqa: B009
            record.fields.append(Field("", config.tag_field, tag, config.array_like, config.tag))
        defaults = dict(
            zip(reversed(kind.__struct_fields__), reversed(kind.__struct_defaults__), strict=False)
        )
        for name, key in zip(kind.__struct_fields__, kind.__struct_encode_fields__, strict=True):
            default = defaults.get(name, msgspec.NODEFAULT)
            record.fields.append(Field(name, key, shapes[name], default is msgspec.NODEFAULT, default))
        return record

    def _dataclass(self, hint: Any, kind: Any) -> Shape:
        fields = dataclasses.fields(kind)
        record = Record(partial(_build_dataclass, kind, {field.name for field in fields if not field.init}))
        shapes = self._fields(hint, record, [field.name for field in fields])
        for field in fields:
            required = field.init and field.default is field.default_factory is dataclasses.MISSING
            record.fields.append(Field(field.name, field.name, shapes[field.name], required, field.default))
        return record

    def _typed_dict(self, hint: Any, kind: Any) -> Shape:
        record = Record(dict)
        for name, shape in self._fields(hint, record, annotations_of(kind)).items():
            # `__required_keys__` overlooks a qualifier in an annotation that is a string.
            text = str(getattr(annotations_of(kind)[name], "__forward_arg__", ""))
            required = "NotRequired[" not in text and ("Required[" in text or name in kind.__required_keys__)
            record.fields.append(Field(name, name, shape, required))
        return record

    def _named_tuple(self, hint: Any, kind: Any) -> Shape:
        record = Record(lambda fields: kind(**fields), as_array=True)
        for name, shape in self._fields(hint, record, kind._fields).items():
            record.fields.append(Field(name, name, shape, name not in kind._field_defaults))
        return record

    def _fields(self, hint: Any, record: Record, names: abc.Iterable[str]) -> dict[str, Shape]:
        """Return a `Shape` (JSON validator) for each of the named fields of the class `hint`.

        An inherited field's annotation is evaluated in the scope of the base class that declared it.
        """
        self._started.append((hint, record))
        kind = get_origin(hint) or hint
        shapes = {}
        variables = _variables_by_class(hint)
        for name in names:
            owner = next((base for base in kind.__mro__ if name in annotations_of(base)), None)
            annotation = Any if owner is None else annotations_of(owner)[name]
            if isinstance(annotation, str):
                annotation = typing.ForwardRef(annotation, is_argument=False, is_class=True)
            try:
                field_hint = evaluate(annotation, owner or kind, self._namespace)
                shapes[name] = self.shape(field_hint, variables.get(owner, {}))
            except InvalidValue as error:
                raise error.inside(name) from None
        return shapes


def _scalar(hint: Any) -> Shape:
    try:
        supported = not isinstance(msgspec.inspect.type_info(hint), msgspec.inspect.CustomType)
    except (TypeError, ValueError):
        supported = False
    if supported:
        return Scalar(hint)
    if get_origin(hint) is typing.Literal:  # msgspec supports no bools or enum members here
        return Choice([_constant(value) for value in get_args(hint)])
    raise InvalidValue(f"{_name(hint)} cannot be stored as JSON")


def _without_field_settings(note: Any) -> list[Any]:
    """Return `[note]`, or only its constraints if `note` is a Pydantic `Field` with an alias.

    `note` is one metadata item of an `Annotated` type. The alias is dropped because Pydantic allows aliases
    only inside a model.
    """
    has_alias = any(getattr(note, name, None) for name in ("validation_alias", "serialization_alias"))
    return note.metadata if has_alias else [note]


def _constant(constant: Any) -> Shape:
    def check(value: object) -> object:
        if value != constant:
            raise ValueError(f"expected {constant!r}")
        return value

    return Converted(Scalar(type(constant)), check, {"const": msgspec.to_builtins(constant)})


def _build_dataclass(kind: Any, non_init_names: set[str], fields: dict[str, Any]) -> Any:
    if not non_init_names:
        return kind(**fields)
    value = kind(**{name: item for name, item in fields.items() if name not in non_init_names})
    for name in non_init_names & fields.keys():
        object.__setattr__(value, name, fields[name])
    return value


def _variables_by_class(hint: Any) -> dict[Any, Variables]:
    """Map the generic class `hint` and each of its base classes to their type arguments.

    For example, `Box[int]` gives `{Box: {T: int}}`, plus an entry for each base class.
    """
    kind = get_origin(hint) or hint
    variables = dict(zip(getattr(kind, "__parameters__", ()), get_args(hint), strict=False))
    by_class: dict[Any, Variables] = {kind: variables}
    for base in vars(kind).get("__orig_bases__", getattr(kind, "__bases__", ())):
        if isinstance(get_origin(base) or base, type) and get_origin(base) is not typing.Generic:
            by_class = _variables_by_class(_substituted(base, variables)) | by_class
    return by_class


def _substituted(hint: Any, variables: Variables) -> Any:
    if not variables:
        return hint
    if isinstance(hint, TypeVar):
        return variables.get(hint, hint)
    parameters = getattr(hint, "__parameters__", ()) if get_origin(hint) else ()
    return hint[tuple(variables.get(part, part) for part in parameters)] if parameters else hint


def _name(hint: Any) -> str:
    return hint.__name__ if isinstance(hint, type) else str(hint)
