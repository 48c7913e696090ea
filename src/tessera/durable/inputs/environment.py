"""Represent secrets from the environment by their variables' names, so that they can rotate.

This also keeps them out of a step's recorded changes, and out of the attributes of its exception.
"""

from __future__ import annotations

import os
import re
from functools import lru_cache
from json.encoder import encode_basestring
from typing import Any, Final, NamedTuple

import msgspec

from tessera.core.credentials import secret_variables
from tessera.core.documents.plain_json import InvalidValue
from tessera.durable.inputs.snapshot import encode, is_simple, with_text_replaced

SECRET_CHARS_MIN: Final = 12  # a shorter value can occur by chance
_REFERENCE: Final = "\ue000{}\ue001"
# The names that docs/reference/replay.md lists. Others, such as OBJECT_KEY, may hold data.
_CREDENTIAL_NAME: Final = re.compile(
    r"(API_?KEY|ACCESS_KEY|SECRET_KEY|SECRET|TOKEN|PASSWORD)$", re.IGNORECASE
)


class Concealed(NamedTuple):
    """A value with references in place of its secrets. `is_certain` is False if one of them may be data."""

    value: Any
    is_certain: bool


class Secrets:
    """The secrets that the environment holds at one moment."""

    def __init__(self) -> None:
        undecoded = getattr(os.environ, "_data", os.environ)  # decoding it would slow every run
        self._references = _references(tuple(undecoded.copy().items()))
        self._patterns = {secret: _pattern(secret) for secret in self._references}

    def conceal(self, outlines: dict[str, Any]) -> dict[str, Concealed]:
        """Return those of the labelled outlines that contain a secret."""
        if not self._found_in(outlines):
            return {}
        found = {label: self._found_in(outline) for label, outline in outlines.items()}
        return {label: self._replace(outlines[label], secrets) for label, secrets in found.items() if secrets}

    def _replace(self, outline: Any, secrets: list[str]) -> Concealed:
        for secret in secrets:
            is_short = len(secret) < SECRET_CHARS_MIN
            outline = with_text_replaced(outline, secret, self._references[secret].value, only_whole=is_short)
        return Concealed(outline, all(self._references[secret].is_certain for secret in secrets))

    def _found_in(self, outline: Any) -> list[str]:
        if not self._references:
            return []
        encoded = encode(outline, lambda node: getattr(node, "fields", None))
        return [secret for secret, pattern in self._patterns.items() if pattern in encoded]


@lru_cache(maxsize=1)
def _references(variables: tuple[tuple[str | bytes, str | bytes], ...]) -> dict[str, Concealed]:
    """Map each secret to its replacement. The longest comes first, because it may contain another."""
    found = {}
    for pair in sorted(variables):
        name, value = (os.fsdecode(each).strip() for each in pair)
        reference = _REFERENCE.format(name)
        url = secret_variables.with_password(value, reference)
        if url != value:
            found[value] = Concealed(url, is_certain=True)
        elif value and any(secret_variables.in_variables({name: value})):
            found[value] = Concealed(reference, is_certain=bool(_CREDENTIAL_NAME.search(name)))
    encodable = (secret for secret, each in found.items() if is_simple(secret + each.value))
    return {secret: found[secret] for secret in sorted(encodable, key=len, reverse=True)}


def _pattern(secret: str) -> bytes:
    """Return how a secret appears in an encoded outline. A short one counts only as a whole string."""
    return msgspec.msgpack.encode(secret) if len(secret) < SECRET_CHARS_MIN else secret.encode()


def conceal(output: Any) -> tuple[Any, list[str]]:
    """Replace the secrets in JSON with references. Return it, and the names of their variables."""
    text = msgspec.json.encode(output).decode()
    found = {
        name: value
        for name, value in os.environ.items()
        if len(value) >= SECRET_CHARS_MIN and encode_basestring(value)[1:-1] in text
    }
    names = [name for name in found if any(secret_variables.in_variables({name: found[name]}))]
    for name in sorted(names, key=lambda name: -len(found[name])):  # one secret may contain another
        output = with_text_replaced(output, found[name], _REFERENCE.format(name))
    return output, names


def reveal(output: Any, names: list[str]) -> Any:
    """Undo `conceal`, or raise `InvalidValue` if a variable is missing."""
    for name in names:
        if name not in os.environ:
            raise InvalidValue(f"it needs the environment variable {name}. Set it on all workers, and retry")
        output = with_text_replaced(output, _REFERENCE.format(name), os.environ[name])
    return output
