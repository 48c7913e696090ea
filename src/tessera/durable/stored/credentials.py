"""Recognise credentials in private attributes and exceptions, which SDKs fill with request settings."""

from __future__ import annotations

import re
from typing import Final

_NAMES: Final = (
    r"(api|access|secret|private|subscription)[-_]?key([-_]id)?|authorization|cookies?|credentials?|secret"
    r"|password|(access|ad|api|auth|bearer|private|refresh|security|session)[-_]?token"
)
_KEY: Final = re.compile(rf"({_NAMES})$|^(x-.*|_+)(key|token|auth)$", re.IGNORECASE)
_URL: Final = re.compile(r"""://[^\s'"]+""")
_IN_URL: Final = re.compile(
    rf"(?<=^://)[^/?@]+(?=@)|([?&](?:[\w-]*(?:{_NAMES}|signature)|key|token|sig)=)[^&#]+", re.IGNORECASE
)


def is_credential(name: object, value: object) -> bool:
    """Return True if an attribute, dict entry or header appears to hold a credential."""
    if not isinstance(name, str) or value is None or isinstance(value, int):
        return False
    return bool(_KEY.search(name)) or (isinstance(value, str) and value.startswith("Bearer "))


def without_url_credentials(text: str) -> str:
    """Replace the passwords and keys in all URLs in a text."""
    return _URL.sub(lambda url: _IN_URL.sub(r"\1redacted", url[0]), text)
