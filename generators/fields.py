"""Read what a request model declares about its fields: type, range, default and description."""

from __future__ import annotations

from dataclasses import dataclass

from msgspec import NODEFAULT, Struct, inspect

from tessera.core.limits import INTEGER_MAX
from tessera.core.models import initial_values
from tessera.server.openapi.field_texts import text_of

DAY_SECONDS = 86_400


@dataclass(frozen=True)
class Field:
    """A field of a request model."""

    name: str
    type: inspect.Type  # without None
    is_nullable: bool
    default: object  # None if there is none worth mentioning, such as an empty list
    description: str

    @property
    def range(self) -> str:
        """A sentence with the limits of a number or a collection, or an empty string."""
        match self.type:
            case inspect.IntType(ge=low, le=high) | inspect.FloatType(ge=low, le=high):
                if low is None or high in (None, INTEGER_MAX):
                    return ""
                if self.name.endswith("_seconds") and high > DAY_SECONDS:
                    return f"From {low} to {high} ({high / DAY_SECONDS:g} days)."
                return f"From {low} to {high}."
            case (
                inspect.ListType(item_type=inspect.StrType(), max_length=int(most))
                | inspect.DictType(max_length=int(most))
            ):
                return f"Up to {most}."
        return ""


def fields_of(model: type[Struct]) -> dict[str, Field]:
    """Return a model's fields, by name. Raise `ValueError` if one has no description."""
    return {field.name: _field(model, field) for field in inspect.type_info(model).fields}


def _field(model: type[Struct], field: inspect.Field) -> Field:
    description = text_of(model, field.name)
    if not description:
        raise ValueError(f"{model.__name__}.{field.name} has no description: add a docstring below the field")
    types = field.type.types if isinstance(field.type, inspect.UnionType) else (field.type,)
    (main_type,) = (each for each in types if each != inspect.NoneType())
    return Field(field.name, main_type, inspect.NoneType() in types, _default(model, field), description)


def _default(model: type[Struct], field: inspect.Field) -> object:
    if field.default_factory is not NODEFAULT:
        return field.default_factory() or None
    if isinstance(field.default, str | int | float):
        return field.default
    return initial_values(model).get(field.name)
