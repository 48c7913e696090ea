"""Recognise credentials, to keep them out of a task's history.

Credentials are left out of a library's objects, such as clients. The application's own values must come back
whole, whatever they are called. `is_from_library` tells the two apart by where a class is defined.

A secret from the environment is represented by the name of its variable. In a step's inputs, that lets it
rotate. It also keeps the secret out of the recorded result, exception and changes. An *outline* is the copy
of a step's input that is hashed.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable
from functools import cache, lru_cache
from pathlib import Path
from typing import Any, Final

import msgspec

from tessera.core import secret_names
from tessera.core.documents.plain_json import InvalidValue
from tessera.core.secret_names import UNRECORDED
from tessera.durable.inputs.snapshot import encode, is_simple, with_text_replaced

_KEY: Final = re.compile(rf"({UNRECORDED})$|^(x-.*|_+)(key|token|auth)$", re.IGNORECASE)
_URL: Final = re.compile(r"""://[^\s'"]+""")
_IN_URL: Final = re.compile(
    rf"(?<=^://)[^/?@]+(?=@)|([?&](?:[\w-]*(?:{UNRECORDED}|signature)|key|token|sig)=)[^&#]+", re.IGNORECASE
)
_BASE_PACKAGES: Final = ("msgspec", "pydantic", "tessera")  # their base classes hold no request settings
task_packages: set[str] = set()  # those that declare tasks are the application's, even if they are installed
SECRET_CHARS_MIN: Final = 12  # a shorter value can occur by chance
_Variables = tuple[tuple[str | bytes, str | bytes], ...]
_REFERENCE: Final = "\ue000{}\ue001"  # a variable's name between two private-use characters
# The names that docs/reference/replay.md lists. Others, such as OBJECT_KEY, may hold data.
_CREDENTIAL_NAME: Final = re.compile(
    r"(API_?KEY|ACCESS_KEY|SECRET_KEY|SECRET|TOKEN|PASSWORD)$", re.IGNORECASE
)


def is_from_library(kind: type) -> bool:
    """Return True if a class, or one of its bases, belongs to an installed third-party package."""
    packages = {base.__module__.partition(".")[0] for base in kind.__mro__}
    return any(map(_is_installed, packages.difference(_BASE_PACKAGES, task_packages)))


@cache
def _is_installed(package: str) -> bool:
    module = sys.modules.get(package)
    paths = getattr(module, "__path__", None) or [getattr(module, "__file__", None)]
    roots = [Path(path).parent for path in paths if path]
    return any(root.name.endswith("-packages") or any(root.glob("*.dist-info")) for root in roots)


def is_credential(name: object, value: object) -> bool:
    """Return True if an attribute, dict entry or header appears to hold a credential."""
    if not isinstance(name, str) or value is None or isinstance(value, int):
        return False
    return bool(_KEY.search(name)) or (isinstance(value, str) and value.startswith("Bearer "))


def shows_credential(json: str) -> bool:
    """Return True if a JSON text has a bearer token, or a URL with a password or key."""
    return '"Bearer ' in json or without_url_credentials(json) != json


def without_url_credentials(text: str) -> str:
    """Replace the passwords and keys in all URLs in a text."""
    return _URL.sub(lambda url: _IN_URL.sub(r"\1redacted", url[0]), text)


class Secrets:
    """The credentials that the environment holds at one moment."""

    def __init__(self) -> None:
        self._references = _references(_environment())
        self._patterns = {secret: _pattern(secret) for secret in self._references}

    def conceal(self, outlines: dict[str, Any]) -> dict[str, Any]:
        """Return those of the labelled outlines that contain a credential, with references in its place."""
        if not self._found_in(outlines):
            return {}
        secrets_by_label = {label: self._found_in(outline) for label, outline in outlines.items()}
        return {
            label: self._replace(outlines[label], secrets)
            for label, secrets in secrets_by_label.items()
            if secrets
        }

    def _replace(self, outline: Any, secrets: list[str]) -> Any:
        for secret in secrets:
            is_short = len(secret) < SECRET_CHARS_MIN
            outline = with_text_replaced(outline, secret, self._references[secret], only_whole=is_short)
        return outline

    def _found_in(self, outline: Any) -> list[str]:
        if not self._references:
            return []
        encoded = encode(outline, lambda node: getattr(node, "fields", None))
        return [secret for secret, pattern in self._patterns.items() if pattern in encoded]


def _environment() -> _Variables:
    undecoded = getattr(os.environ, "_data", os.environ)  # decoding it would slow every step
    return tuple(undecoded.copy().items())


@lru_cache(maxsize=1)
def _secrets(variables: _Variables) -> dict[str, str]:
    """Return the variables that hold a secret. The longest comes first, because it may contain another."""
    decoded = {os.fsdecode(name): os.fsdecode(value).strip() for name, value in sorted(variables)}
    secrets = [
        (variable, text)
        for variable, text in decoded.items()
        if is_simple(variable + text) and any(secret_names.secrets_in_variables({variable: text}))
    ]
    return dict(sorted(secrets, key=lambda pair: -len(pair[1])))


@lru_cache(maxsize=1)
def _references(variables: _Variables) -> dict[str, str]:
    """Map the value of each variable that is certainly a credential to its replacement."""
    references = {}
    for name, value in _secrets(variables).items():
        reference = _REFERENCE.format(name)
        url = secret_names.with_url_password(value, reference)
        if url != value or _CREDENTIAL_NAME.search(name):
            references[value] = reference if url == value else url
    return references


def _pattern(secret: str) -> bytes:
    """Return how a secret appears in an encoded outline. A short one counts only as a whole string."""
    return msgspec.msgpack.encode(secret) if len(secret) < SECRET_CHARS_MIN else secret.encode()


def conceal(output: Any) -> tuple[Any, list[str]]:
    """Replace the secrets in JSON with references. Return it, and the names of their variables."""
    secrets = {
        name: value for name, value in _secrets(_environment()).items() if len(value) >= SECRET_CHARS_MIN
    }
    text = msgspec.json.encode(output) if secrets else b""
    names = []
    for name, value in secrets.items():
        if msgspec.json.encode(value)[1:-1] in text:
            output = with_text_replaced(output, value, _REFERENCE.format(name))
            text = msgspec.json.encode(output)
            names.append(name)
    return output, names


def reveal(output: Any, names: Iterable[str]) -> Any:
    """Undo `conceal`, or raise `InvalidValue` if a variable is missing."""
    for name in names:
        if name not in os.environ:
            raise InvalidValue(f"it needs the environment variable {name}. Set it on all workers, and retry")
        output = with_text_replaced(output, _REFERENCE.format(name), os.environ[name].strip())
    return output


def fixed_part(name: str) -> str:
    """Return what may be data in a variable: all but a certain credential."""
    value = os.environ.get(name, "").strip()
    return _references(_environment()).get(value, value)
