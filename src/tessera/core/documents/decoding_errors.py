"""Turn msgspec's decoding errors into messages that say what was expected and where.

The messages never include submitted values. They may include the name of an unknown field.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Any, Final, Literal, get_args, get_origin

from msgspec import Struct, structs

from tessera.core.names import FORMS

FIELD_CHARS_SHOWN_MAX: Final = 32  # longest unknown field name that an error repeats; API keys are longer

_AT = " - at `$"
_ESCAPE = re.compile(  # matches a surrogate pair, a lone surrogate (group 1), or any other escape
    rb"\\(?:u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F]|(u[dD][89a-fA-F])|.)", re.DOTALL
)
_FORMS = {f"`str` matching regex {pattern!r}": form for pattern, form in FORMS.items()}
# msgspec reports a lone surrogate with one of these words, depending on its position.
_MAY_BE_LONE = ("truncated", "surrogate", "hex escape")
_SEARCHED_BYTES = 512 << 10  # how far to search for a lone surrogate: about 40 ms at worst
_PAIR_BYTES = 12
_NUMBER = re.compile(r"Expected `(int|float)[^`]*`, got `str`")
_NUMBERS = {"int": "Expected an integer", "float": "Expected a number"}
_BOUND = re.compile(r"Expected `(\w+)`(?: of length)? ([<>])= ([\d.-]+)")
_COUNTED = {"str": "character", "array": "item", "object": "key"}
_UNKNOWN = re.compile(
    r"Object contains unknown field `(.*?)`(?: - at `\$\.((?>(?:[a-z0-9_.]|\[(?:\d{1,9}|\.{3})\])+))`)?",
    re.DOTALL,
)
_MISSING = re.compile(r"Object missing required field `(\w+)`")
_SIMILARITY_MIN = 0.85  # minimum Jaro-Winkler similarity for a "did you mean" suggestion
_KIND = re.compile(r"Expected `([\w |]+)`, got `(\w+)`")
_KINDS = {
    "int": "an integer", "float": "a number", "str": "a string", "bool": "true or false",
    "array": "a list", "object": "an object",
}  # fmt: skip


def expected(
    error: Exception, model: type[Struct], *, of_text: bool = False, elsewhere: Collection[str] = ()
) -> tuple[str, str]:
    """Turn a msgspec error into a readable message, and return the message and the field's path.

    The path is empty if the error is not about one field.

    Args:
        error: The error that msgspec raised.
        model: The model that was being decoded.
        of_text: True if all fields arrived as strings, as in a URL. The error then omits the received type.
        elsewhere: Fields that belong in the URL path or a header. They are not listed as accepted fields.
    """
    if unknown := _UNKNOWN.fullmatch(str(error)):
        return _unknown_field(model, unknown[1], unknown[2] or "", elsewhere)
    detail, at, path = str(error).rpartition(_AT)
    path = path.removesuffix("`").removeprefix(".") if at else ""
    if not path:
        detail = str(error)
    if detail == "Input data was truncated":
        detail = "Unexpected end of JSON"
    elif detail.startswith("Invalid enum value"):
        options = _options(model, path)
        detail = f"Must be one of {', '.join(options)}" if options else "Must be one of the allowed values"
    elif of_text and (number := _NUMBER.fullmatch(detail)):
        detail = _NUMBERS[number[1]]
    elif bound := _BOUND.fullmatch(detail):
        detail = _bounded(*bound.groups())
    elif missing := _MISSING.fullmatch(detail):
        detail = f"Field '{missing[1]}' is missing {_field_list(model, path, elsewhere)}"
    elif kinds := _KIND.fullmatch(detail):
        detail = f"Expected {_kinds(kinds[1])}, got {_kinds(kinds[2])}"
        if kinds[1].startswith("str") and (options := _options(model, path)):
            detail += f" (choices: {', '.join(options)})"
    for pattern, form in _FORMS.items():
        detail = detail.replace(pattern, form)
    return detail, path


def lone_surrogate(error: Exception, document: bytes) -> str | None:
    """Return a clearer message if a lone surrogate caused a JSON syntax error, or None otherwise.

    The message includes the zero-based byte offset of the surrogate.
    """
    if not any(word in str(error) for word in _MAY_BE_LONE):
        return None
    searched = document[:_SEARCHED_BYTES]
    at = next((escape.start() for escape in _ESCAPE.finditer(searched) if escape[1]), None)
    is_cut = at is not None and len(searched) < len(document) and at > len(searched) - _PAIR_BYTES
    return None if at is None or is_cut else f"a lone surrogate is not valid Unicode (byte {at})"


def _bounded(kind: str, side: str, number: str) -> str:
    """Return a message such as "Must be at most 100" for a number or a length that is out of range."""
    bound = f"{'at most' if side == '<' else 'at least'} {float(number):,.16g}"
    if kind in _COUNTED:
        return f"Must have {bound} {_COUNTED[kind]}{'' if number == '1' else 's'}"
    return f"Must be {bound}"


def _kinds(kinds: str) -> str:
    """Translate msgspec's type names into JSON terms."""
    return " or ".join(_KINDS.get(kind, kind) for kind in kinds.split(" | "))


def _unknown_field(model: type[Struct], name: str, path: str, elsewhere: Collection[str]) -> tuple[str, str]:
    """Return the error message and path for an unknown field.

    The message suggests a similar name or lists the valid fields.

    `name` and `path` are parsed from msgspec's error text, which an unusual field name can garble. If `path`
    does not exist in `model`, return a generic "Unknown field" message and an empty path.
    """
    if not _structs_at(model, path):
        path = name = ""
    is_shown = 0 < len(name) <= FIELD_CHARS_SHOWN_MAX and name.isprintable()
    detail = f"Unknown field {name!r}" if is_shown else "Unknown field (name omitted)"
    names = [field.encode_name for field in _fields(_structs_at(model, path))]
    suggestion = nearest(name, names) if is_shown else None
    return (
        f"{detail}: did you mean '{suggestion}'?"
        if suggestion
        else f"{detail} {_field_list(model, path, elsewhere)}",
        path,
    )


def nearest(name: str, names: list[str]) -> str | None:
    """Return the entry of `names` that is most similar to `name`, or None if no entry is close.

    Case, `_` and `-` are ignored.
    """
    from rapidfuzz import process  # imported lazily: only needed after an error
    from rapidfuzz.distance import JaroWinkler

    best = process.extractOne(
        name,
        sorted(names),
        scorer=JaroWinkler.similarity,
        score_cutoff=_SIMILARITY_MIN,
        processor=lambda text: text.lower().replace("_", "").replace("-", ""),
    )
    return best and best[0]


def _field_list(model: type[Struct], path: str, elsewhere: Collection[str]) -> str:
    """List the fields of the object at `path`, in the form `(required: a, b; optional: c)`."""
    fields = [
        field for field in _fields(_structs_at(model, path)) if path or field.encode_name not in elsewhere
    ]
    required = ", ".join(sorted(field.encode_name for field in fields if field.required))
    optional = ", ".join(sorted(field.encode_name for field in fields if not field.required))
    parts = [
        f"{label}: {listed}" for label, listed in (("required", required), ("optional", optional)) if listed
    ]
    return f"({'; '.join(parts) or 'no fields are accepted'})"


def _options(model: type[Struct], path: str) -> list[str]:
    """Return the allowed values of the field at a path such as `tasks[0].effect_class`."""
    kinds = _flatten(_kinds_at(model, path))
    return [str(value) for kind in kinds if get_origin(kind) is Literal for value in get_args(kind)]


def _structs_at(model: type[Struct], path: str) -> list[type[Struct]]:
    """Return the struct types that the field at `path` accepts. A union field can accept several."""
    return _structs(_kinds_at(model, path))


def _kinds_at(model: type[Struct], path: str) -> list[Any]:
    """Return the type annotations of the field at a path, or the model itself for an empty path."""
    kinds: list[Any] = [model]
    for name in path.split(".") if path else ():
        kinds = [
            field.type for field in _fields(_structs(kinds)) if field.encode_name == name.partition("[")[0]
        ]
    return kinds


def _structs(kinds: Iterable[Any]) -> list[type[Struct]]:
    return [kind for kind in _flatten(kinds) if isinstance(kind, type) and issubclass(kind, Struct)]


def _fields(struct_types: Iterable[type[Struct]]) -> Iterator[structs.FieldInfo]:
    for struct_type in struct_types:
        yield from structs.fields(struct_type)


def _flatten(kinds: Iterable[Any]) -> Iterator[Any]:
    """Yield each type and, recursively, its type arguments."""
    for kind in kinds:
        yield kind
        if get_origin(kind) is not Literal:
            yield from _flatten(get_args(kind))
