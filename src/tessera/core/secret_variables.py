"""Find the secrets among environment variables."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from typing import Final
from urllib.parse import unquote

_SECRET_NAME: Final = re.compile(
    r"TOKEN(?!S|IZER)|SECRET|PASSW|PASSPHRASE|CREDENTIAL|APIKEY|WEBHOOK|_PWD"
    r"|(^|_)(KEY|PASS|PAT|AUTH|AUTHORIZATION|COOKIE|SALT|JWT)(_|$)"
)
_OTHER_NAME: Final = re.compile(
    r"GIT_CONFIG_KEY_\d+|.*_(FILE|PATH|DIR|SOCK|TYPE|METHOD|MODE|ENV|NAME)"
    r"|.*_(PROVIDER|BACKEND|DOMAIN|HOST|ISSUER|AUDIENCE|ALGORITHM)"
)
_PLACEHOLDER: Final = re.compile(
    r"password|secret|changeme|example|postgres|testing|default|(en|dis)abled|required|optional|\d{1,7}", re.I
)
_URL_PASSWORD: Final = re.compile(r"://[^\s/:@]*:([^\s/]+)@")


def in_variables(env: Mapping[str, str]) -> Iterator[str]:
    """Yield the values of the variables whose names suggest a secret, and the passwords in URLs."""
    for name, value in env.items():
        found = [value] if _is_secret_name(name) and not is_path(value) else []
        found += [form for password in _URL_PASSWORD.findall(value) for form in (password, unquote(password))]
        yield from (secret for secret in found if not _PLACEHOLDER.fullmatch(secret))


def with_password(text: str, password: str) -> str:
    """Replace the password of each URL in a text."""
    return _URL_PASSWORD.sub(lambda url: f"{text[url.start() : url.start(1)]}{password}@", text)


def _is_secret_name(name: str) -> bool:
    words = re.sub(r"(?<=[a-z])(?=[A-Z])|[-.]", "_", name).upper()
    return _SECRET_NAME.search(words) is not None and not _OTHER_NAME.fullmatch(words)


def is_path(value: str) -> bool:
    """Return True if a value is the absolute path of an existing file."""
    return value.startswith("/") and os.path.exists(value)
