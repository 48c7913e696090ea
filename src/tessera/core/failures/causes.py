"""The one definition of "the same error text": two errors are the same if `cause_of` returns the same id.

The id is computed in three steps. `error_lines` picks the lines that say what went wrong, `error_signature`
removes their variable parts, and the result is hashed.
"""

from __future__ import annotations

import hashlib
import re
from typing import Final

from tessera.core.credentials.redaction import redact
from tessera.core.error_causes import key_lines
from tessera.core.failures.error_signature import signature
from tessera.core.limits import ERROR_BYTES_MAX

ERROR_SHOWN_CHARS_MAX: Final = 500  # an error shown in a list
NO_ERROR: Final = "no error was given"
ANALYZED_BYTES_MAX: Final = 256 << 10  # of an error before it is truncated
_TRUNCATED: Final = re.compile(r"([^\n]*+)\n\[truncated; cause ([0-9a-f]{12})\]\n")
HEADLINE_CHARS_MAX: Final = 200
# Pydantic's quotation of the input, and Tessera's advice for one task.
_DETAILS: Final = re.compile(r" \[type=\w+, input_value=|\. A later step has run in response")
_CACHED_MAX: Final = 20_000
# Causes by the error's hash. The web UI groups the same errors every few seconds.
_cached: Final[dict[bytes, str]] = {}


def error_summary(error: str | None) -> str:
    """Summarize an error in one line: its exception, its first failed test or its first error message.

    Secrets are redacted.
    """
    if truncated := _TRUNCATED.match(error or ""):
        error = truncated[1]
    first, *others = key_lines(redact(error or "")) or [NO_ERROR]
    more = f" (and {len(others):,} more)" if others and first.startswith(("FAILED ", "ERROR ")) else ""
    first = redact(first)  # again, because it has lost color codes and line breaks that could split a secret
    return first[: ERROR_SHOWN_CHARS_MAX - len(more)] + more


def headline(error: str | None) -> str:
    """Summarize an error briefly, as the title of all failures with its cause."""
    summary = _DETAILS.split(error_summary(error), maxsplit=1)[0]
    if len(summary) <= HEADLINE_CHARS_MAX:
        return summary
    start = summary[: HEADLINE_CHARS_MAX - 1]
    return (start.rpartition(" ")[0] or start) + "…"


def cause_of(error: str | None) -> str:
    """Return an error's cause id: twelve hex digits that all occurrences of the same error share."""
    error = error or ""
    if truncated := _TRUNCATED.match(error):
        return truncated[2]
    key = _sha256(error)
    cause = _cached.get(key)
    if cause is None:
        if len(_cached) >= _CACHED_MAX:
            _cached.clear()
        signatures = set(map(signature, key_lines(error) or [NO_ERROR]))
        cause = _cached[key] = _sha256("\n".join(sorted(signatures))).hex()[:12]
    return cause


def truncate_error(error: str, *, keep_end: bool = False) -> str:
    """Truncate an error to the maximum size that a task can store.

    Keep the beginning of the text, or the end if `keep_end` is true.

    Similar errors are grouped by a fingerprint of their text. If truncation would change the fingerprint, the
    result starts with a header that records the full error's fingerprint.
    """
    data = error.encode(errors="replace")
    if len(data) <= ERROR_BYTES_MAX:
        return data.decode()
    half = ANALYZED_BYTES_MAX // 2
    whole = (data if len(data) <= 2 * half else data[:half] + b"\n" + data[-half:]).decode(errors="ignore")

    def part(size: int) -> str:
        return (data[-size:] if keep_end else data[:size]).decode(errors="ignore")

    cause = cause_of(whole)
    plain = part(ERROR_BYTES_MAX)
    if cause_of(plain) == cause:
        return plain
    header = f"{error_summary(whole)}\n[truncated; cause {cause}]\n"
    return header + part(ERROR_BYTES_MAX - len(header.encode()))


def error_excerpt(error: str) -> str:
    """Redact and shorten an error for display in a list.

    Usually this returns the beginning of the error. If the main message comes later, as in a long traceback,
    it returns a one-line summary instead.
    """
    error = redact(error)
    beginning = error[:ERROR_SHOWN_CHARS_MAX]
    if beginning == error:
        return error
    summary = error_summary(error)
    return beginning if error_summary(beginning) == summary else summary


def _sha256(text: str) -> bytes:
    return hashlib.sha256(text.encode(errors="replace")).digest()
