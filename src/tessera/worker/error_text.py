"""Prepare an error's text for the store and the log."""

from __future__ import annotations

from typing import Final

import msgspec

from tessera.core.credentials import redaction
from tessera.core.failures.causes import ANALYZED_BYTES_MAX, cause_of, truncate_error
from tessera.worker.outcomes import Failed

SENSITIVE_MESSAGE: Final = (
    "its `Failed` message seems to contain a secret. This log hides it, but it is stored, and results and "
    "exports include it. Keep secrets out of the message, and erase the task with `tessera tasks erase`"
)


def redactor_for(brief: object) -> redaction.Redactor:
    """Return a redactor that knows the credentials in the environment and in a task's input."""
    redactor = redaction.for_process()
    try:
        return redactor.with_input(msgspec.json.encode(brief).decode())
    except (TypeError, ValueError, RuntimeError):  # the handler has put other objects into its input
        return redactor


def storable(error: str, brief: object, *, is_explicit: bool = False) -> str:
    """Redact and truncate an error of the task whose input is `brief`.

    A program may parse the message of an explicit `Failed`, so a name alone hides nothing in it.
    """
    if len(error) > 2 * ANALYZED_BYTES_MAX:  # redaction blocks the event loop, and the middle is never used
        error = error[:ANALYZED_BYTES_MAX] + error[-ANALYZED_BYTES_MAX:]
    redactor = redactor_for(brief)
    return truncate_error(redactor.redact_certain(error) if is_explicit else redactor.redact(error))


def cause_without_secrets(message: str, brief: object) -> str | None:
    """Return the cause id of an explicit `Failed`, if a secret in its stored message would give another."""
    cause = cause_of(storable(message, brief))
    stored = storable(message, brief, is_explicit=True)
    return None if cause == cause_of(stored) else cause


def quoting(text: str, error: BaseException | None = None, *, retry: bool = True) -> Failed:
    """Return a `Failed` that quotes `error` or a command's output. It is explicit only if `error` is."""
    failure = Failed(text, retry=retry)
    failure._is_explicit = is_explicit(error)
    return failure


def is_explicit(error: BaseException | None) -> bool:
    """Return True for a `Failed` whose message a handler has chosen."""
    return isinstance(error, Failed) and error._is_explicit
