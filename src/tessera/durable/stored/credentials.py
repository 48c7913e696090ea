"""Recognise credentials in private attributes and exceptions, which SDKs fill with request settings.

The application's own values must come back whole, whatever they are called. `is_from_library` tells the two
apart by where a class is defined.
"""

from __future__ import annotations

import re
import sys
from functools import cache
from pathlib import Path
from typing import Final

from tessera.core.credentials.secret_names import UNRECORDED

_KEY: Final = re.compile(rf"({UNRECORDED})$|^(x-.*|_+)(key|token|auth)$", re.IGNORECASE)
_URL: Final = re.compile(r"""://[^\s'"]+""")
_IN_URL: Final = re.compile(
    rf"(?<=^://)[^/?@]+(?=@)|([?&](?:[\w-]*(?:{UNRECORDED}|signature)|key|token|sig)=)[^&#]+", re.IGNORECASE
)
_BASE_PACKAGES: Final = ("msgspec", "pydantic", "tessera")  # their base classes hold no request settings

task_packages: set[str] = set()  # those that declare tasks are the application's, even if they are installed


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
