"""Convert a submitted form to the JSON answer that a question's schema describes.

`schema_form.py` generates the form's `Field`s from that schema.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Final

import msgspec
from msgspec import Raw
from msgspec.json import encode

from tessera.core.documents.exact_numbers import exact_float
from tessera.core.errors import InvalidRequest
from tessera.queue.parking.input_schema import is_blank, validate_input
from tessera.server.pages.questions.schema_form import TEXTS, Field

Form = Mapping[str, list[str]]
_NUMBER: Final = r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?"
_PATTERNS: Final = {
    "boolean": ("true|false", "must be yes or no"),
    "integer": ("-?(?:0|[1-9][0-9]*)", "must be a whole number"),
    "number": (_NUMBER, "must be a number"),
    "decimal": (r"[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)", "must be a number, such as 19.90"),
}
_PLAINER: Final = {  # simpler wordings of the validator's messages about bounds
    "is less than or equal to the minimum of": "must be greater than",
    "is greater than or equal to the maximum of": "must be less than",
    "is less than the minimum of": "must be at least",
    "is greater than the maximum of": "must be at most",
}


class Answer:
    """A submitted form, converted to JSON. `json` is valid only if `errors` is empty.

    Attributes:
        errors: The label and the problem of each invalid field, keyed by the name of its input.
    """

    def __init__(self, fields: Sequence[Field], given: Form) -> None:
        self.errors: dict[str, tuple[str, str]] = {}
        self._form = given
        # A field without a name is the whole answer, not a property of an object.
        self.json = self._object(fields) if fields[0].name is not None else self._read(fields[0]) or b"null"

    def checked(self) -> bytes:
        """Return the JSON, or raise `InvalidRequest` with the label of each invalid field."""
        if self.errors:
            raise InvalidRequest("; ".join(f"{label}: {problem}" for label, problem in self.errors.values()))
        return self.json

    def _object(self, fields: Sequence[Field]) -> bytes:
        return encode({field.name: Raw(value) for field in fields if (value := self._read(field))})

    def _read(self, field: Field) -> bytes | None:
        """Convert the user's input for one form field to JSON.

        Returns None if the field should be omitted from the answer. For invalid input, records the problem in
        `errors` and returns None.
        """
        try:
            if field.widget == "group" and (field.needs_value or not self._is_untouched(field)):
                return self._object(field.parts)
            if field.widget == "group" or not (texts := self._texts(field)):
                return self._empty(field)
            return _value(field, texts)
        except InvalidRequest as error:
            problem = error.detail.removeprefix(": ").removeprefix("the value ")
            for wording, plainer in _PLAINER.items():
                problem = problem.replace(wording, plainer)
            self.errors[field.input] = field.label, problem
            return None

    def _texts(self, field: Field) -> list[str]:
        return [text.replace("\r\n", "\n") for text in self._form.get(field.input, []) if text]

    def _is_untouched(self, field: Field) -> bool:
        """Return True if the user left `field` blank or at its prefilled value.

        A group of inputs is untouched if all its inputs are and the group has no default value.
        """
        if field.widget != "group":
            return self._texts(field) in ([], field.prefilled)
        # An untouched group is not submitted, which would lose its prefilled default values.
        return field.default is None and all(map(self._is_untouched, field.parts))

    def _empty(self, field: Field) -> bytes | None:
        """Return the JSON for a field that was left blank, or None to omit the field.

        If the user cleared a prefilled default, the result is null, `""` or `[]` where the type allows,
        because omitting the field would bring the default back. Raises `InvalidRequest` if a value is
        required.
        """
        # Browsers omit unchecked boxes, so the hidden field `complete` shows that the form had them.
        was_shown = field.input in self._form or (field.widget == "choices" and "complete" in self._form)
        if not field.required and not (field.default and was_shown):
            return None
        if field.nullable:
            return b"null"
        if field.widget in (*TEXTS, "choices", "lines"):
            return _valid(field, b'""' if field.widget in TEXTS else b"[]")
        if field.required:
            raise InvalidRequest("a value is required")
        return None


def json_of(text: str, label: str = "") -> bytes:
    """Check that `text` is valid JSON whose numbers are not rounded, and return it as bytes.

    Raises `InvalidRequest` otherwise. `label` names the form field in the error message.
    """
    try:
        msgspec.json.Decoder(float_hook=exact_float).decode(text.encode())
    except InvalidRequest as error:
        raise InvalidRequest(f"{label}: {error.detail}") from error
    except (msgspec.MsgspecError, UnicodeEncodeError, RecursionError) as error:
        raise InvalidRequest(f"{label}: is not valid JSON") from error
    return text.encode()


def _value(field: Field, texts: list[str]) -> bytes:
    """Convert the text entered in a form field to JSON. Raise `InvalidRequest` if it is invalid."""
    text = texts[0].strip()
    if field.widget in ("choice", "choices"):
        if not set(texts) <= set(field.choices):
            raise InvalidRequest("must be one of the listed choices")
        return _valid(field, (text if field.widget == "choice" else f"[{','.join(texts)}]").encode())
    if field.widget == "lines":
        lines = filter(None, map(str.strip, text.split("\n")))
        return _valid(field, encode([Raw(_value(field.parts[0], [line])) for line in lines]))
    if field.widget in TEXTS:
        if field.needs_value and is_blank(text):
            raise InvalidRequest("must not be blank")
        return _valid(field, encode(texts[0]))
    if field.widget in ("date", "instant"):
        return _valid(field, encode(_time(field, text)))
    if field.widget in _PATTERNS and not re.fullmatch(_PATTERNS[field.widget][0], text):
        raise InvalidRequest(_PATTERNS[field.widget][1])
    if field.widget == "decimal":  # sent as a string, which keeps every digit
        number = f"{Decimal(text):f}"
        _valid(field, number.encode() if field.schema["type"] == "number" else encode(number))
        return encode(number)
    return _valid(field, json_of(text))


def _time(field: Field, text: str) -> date:
    try:
        if field.widget == "date":
            return date.fromisoformat(text)
        instant = datetime.fromisoformat(text)
    except ValueError:
        example = "2030-01-31" if field.widget == "date" else "2030-01-31T09:00"
        raise InvalidRequest(f"must be a date, such as {example}") from None
    return instant if instant.tzinfo else instant.replace(tzinfo=UTC)


def _valid(field: Field, value: bytes) -> bytes:
    validate_input(value.decode(), encode(field.schema).decode(), "")
    return value
