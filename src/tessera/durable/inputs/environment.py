"""Represent secrets from the environment by their variables' names, so that they can rotate.

This also keeps them out of a step's recorded changes, and out of the attributes of its exception.
"""

from __future__ import annotations

import os
from functools import lru_cache
from json.encoder import encode_basestring
from typing import Any, Final

import msgspec

from tessera.core import secret_variables
from tessera.core.plain_json import InvalidValue
from tessera.durable.inputs.snapshot import encode, is_simple, with_text_replaced

SECRET_CHARS_MIN: Final = 12  # a shorter value can occur by chance
_REFERENCE: Final = "\ue000{}\ue001"


class Secrets:
    """The secrets that the environment holds at one moment."""

    def __init__(self) -> None:
        undecoded = getattr(os.environ, "_data", os.environ)  # decoding it would slow every run
        self._references = _references(tuple(undecoded.copy().items()))
        self._patterns = {secret: _pattern(secret) for secret in self._references}

    def conceal(self, outlines: dict[str, Any]) -> dict[str, Any]:
        """Return those of the labelled outlines that contain a secret, with references in its place."""
        found: dict[str, Any] = {}
        for secret in self._found_in(outlines):
            reference = self._references[secret]
            for label, outline in (outlines | found).items():
                if secret in self._found_in(outline):
                    is_short = len(secret) < SECRET_CHARS_MIN
                    found[label] = with_text_replaced(outline, secret, reference, only_whole=is_short)
        return found

    def _found_in(self, outline: Any) -> list[str]:
        if not self._references:
            return []
        encoded = encode(outline, lambda node: getattr(node, "fields", None))
        return [secret for secret, pattern in self._patterns.items() if pattern in encoded]


@lru_cache(maxsize=1)
def _references(variables: tuple[tuple[str | bytes, str | bytes], ...]) -> dict[str, str]:
    """Map each secret to its reference. The longest comes first, because it may contain another."""
    found = {}
    for pair in sorted(variables):
        name, value = map(os.fsdecode, pair)
        for secret in map(str.strip, secret_variables.in_variables({name: value})):
            if secret and is_simple(name + secret):
                found[secret] = _REFERENCE.format(name)
    return {secret: found[secret] for secret in sorted(found, key=len, reverse=True)}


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
