"""Prepare an error's text for the store and the log."""

from __future__ import annotations

from contextlib import suppress

import msgspec

from tessera.core.credentials import redaction
from tessera.core.failures.causes import ANALYZED_BYTES_MAX, truncate_error


def redacted(text: str, brief: object) -> str:
    """Replace all that a page would hide, and the credentials in the environment and in a task's input."""
    redactor = redaction.for_process()
    with suppress(TypeError, ValueError, RuntimeError):  # the handler has put other objects into its input
        redactor = redactor.with_input(msgspec.json.encode(brief).decode())
    return redaction.redact(redactor.redact(text))


def storable_error(error: str, brief: object) -> str:
    """Redact and truncate an error of the task whose input is `brief`."""
    if len(error) > 2 * ANALYZED_BYTES_MAX:  # redaction blocks the event loop, and the middle is never used
        error = error[:ANALYZED_BYTES_MAX] + error[-ANALYZED_BYTES_MAX:]
    return truncate_error(redacted(error, brief))
