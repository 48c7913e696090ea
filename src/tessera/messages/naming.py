"""Validate and format the filenames, ids, addresses, keys and header values of agents' mail, without I/O."""

from __future__ import annotations

import hashlib
import re
import unicodedata
from typing import Final

from tessera.core.errors import InvalidRequest

MESSAGE_LINE_CHARS_MAX: Final = 1_000  # a subject, tag, in-reply-to or idempotency key
ADDRESS_CHARS_MAX: Final = 255
_FILENAME: Final = re.compile(r"[0-9]{13}-[0-9a-z]{6}\.md")
_DIGEST: Final = re.compile(r"[0-9a-f]{64}")
_SEGMENT: Final = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_ADDRESS: Final = re.compile(rf"{_SEGMENT}(?:\.{_SEGMENT})*")
_ID: Final = re.compile(r"[\x21-\x2e\x30-\x5b\x5d-\x7e]{1,255}")  # Printable ASCII except space and slashes.
_COMPONENT: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._~-]{0,200}")
_BREAKS: Final = frozenset({"Cc", "Zl", "Zp", "Cs"})  # Unicode categories that can break a line.

SYMBOLS: Final = "0123456789abcdefghjkmnpqrstvwxyz"  # Filename alphabet, without look-alike characters.
FILENAME_MS_MIN: Final = 10**12  # The range of 13-digit timestamps.
FILENAME_MS_MAX: Final = 10**13 - 1


def is_filename(name: str) -> bool:
    """Return True for a message filename: Unix time in milliseconds, `-`, six characters and `.md`."""
    return _FILENAME.fullmatch(name) is not None


def filename_ms(filename: str) -> int:
    """Return the timestamp in a message filename, as Unix time in milliseconds."""
    return int(filename[:13])


def fresh_filename(now_ms: int, secret: str) -> str:
    """Build a message filename, such as `1786550000123-abc123.md`, for the time `now_ms`.

    The suffix is a hash of `secret`, which should be random. Raises `InvalidRequest` if `now_ms` does not
    have 13 digits.
    """
    if not FILENAME_MS_MIN <= now_ms <= FILENAME_MS_MAX:
        raise InvalidRequest(
            f"cannot timestamp the message, because the system time ({now_ms} ms since 1970) is out of "
            "range: check the clock"
        )
    entropy = hashlib.sha256(secret.encode()).digest()
    return f"{now_ms}-{''.join(SYMBOLS[byte % 32] for byte in entropy[:6])}.md"


def is_digest(text: str) -> bool:
    """Return True for a SHA-256 digest in lowercase hex."""
    return _DIGEST.fullmatch(text) is not None


def is_id(text: str) -> bool:
    """Return True for a valid agent id: 1 to 255 printable ASCII characters.

    An id cannot contain spaces, slashes, backslashes or `..`, or start or end with a dot.
    """
    return _ID.fullmatch(text) is not None and not (text[0] == "." or text[-1] == "." or ".." in text)


def is_address(text: str) -> bool:
    """Return True for a valid address or host: dot-separated segments of a-z, 0-9 and inner hyphens."""
    return len(text) <= ADDRESS_CHARS_MAX and _ADDRESS.fullmatch(text) is not None


def is_component(text: str) -> bool:
    """Return True if `text` is safe to use as the name of a single file or directory."""
    return _COMPONENT.fullmatch(text) is not None and ".." not in text and text[-1] != "."


def dashed(hex_digits: str) -> str:
    """Format 32 hex digits as a hyphenated UUID."""
    parts = (hex_digits[:8], hex_digits[8:12], hex_digits[12:16], hex_digits[16:20], hex_digits[20:])
    return "-".join(part for part in parts if part)


def breaks_line(text: str) -> bool:
    """Return True if `text` has a line break, control character or lone surrogate."""
    return any(unicodedata.category(char) in _BREAKS for char in text)


def require_line(text: str | None, where: str) -> None:
    """Raise `InvalidRequest` if a header value is too long or is not a single line of plain text."""
    if text is None:
        return
    if len(text) > MESSAGE_LINE_CHARS_MAX:
        raise InvalidRequest(f"{where}: more than {MESSAGE_LINE_CHARS_MAX:,} characters")
    if breaks_line(text):
        raise InvalidRequest(f"{where}: control characters and line breaks are not allowed")


def require_key(key: str | None) -> None:
    """Raise `InvalidRequest` unless an idempotency key can be written to a header and read back unchanged."""
    if key is None:
        return
    require_line(key, "idempotency_key")
    if not key or key != key.strip():
        raise InvalidRequest("idempotency_key: must be one non-empty line, without surrounding whitespace")


def one_line(text: str) -> str:
    """Make an untrusted header value safe to render by replacing line breaks with spaces and truncating."""
    safe = "".join(" " if breaks_line(char) else char for char in text)
    return safe[:MESSAGE_LINE_CHARS_MAX].strip()
