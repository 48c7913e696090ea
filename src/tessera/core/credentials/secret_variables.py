"""Find the secrets among environment variables."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from typing import Final
from urllib.parse import unquote

from tessera.core.credentials.secret_names import is_secret_variable

_PLACEHOLDER: Final = re.compile(
    r"password|secret|changeme|example|postgres|testing|default|(en|dis)abled|required|optional|\d{1,7}", re.I
)
_URL_PASSWORD: Final = re.compile(r"://[^\s/:@]*:([^\s/]+)@")


def secrets_in_variables(env: Mapping[str, str]) -> Iterator[str]:
    """Yield the values of the variables whose names suggest a secret, and the passwords in URLs."""
    for name, value in env.items():
        found = [value] if is_secret_variable(name) and not is_existing_path(value) else []
        found += [form for password in _URL_PASSWORD.findall(value) for form in (password, unquote(password))]
        yield from (secret for secret in found if not _PLACEHOLDER.fullmatch(secret))


def with_url_password(text: str, password: str) -> str:
    """Replace the password of each URL in a text."""
    return _URL_PASSWORD.sub(lambda url: f"{text[url.start() : url.start(1)]}{password}@", text)


def is_existing_path(value: str) -> bool:
    """Return True if a value is the absolute path of an existing file."""
    return value.startswith("/") and os.path.exists(value)
