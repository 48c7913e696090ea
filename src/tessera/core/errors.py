"""The exception classes for Tessera's error codes.

The first line of each docstring is the default error message and appears in docs/reference/errors.md.
Code must distinguish errors by class or by `code`, never by message text.
"""

from __future__ import annotations

from typing import Any, ClassVar


class TesseraError(Exception):
    """An unexpected error occurred.

    This is the base class of all errors in `tessera.errors`.

    A plain `TesseraError` (code `internal`) means a bug or an unexpected failure. The failed call may have
    taken effect, so retry it with the same idempotency key. If the error persists, check the service's log.

    Attributes:
        code: A stable identifier for the type of error, such as `not_found`.
        status: The HTTP status code.
        title: A short name for the type of error.
        definite: True if the request is known to have changed nothing.
        extra: Additional fields of the error, such as `current_version`.
    """

    code: ClassVar[str] = "internal"
    status: ClassVar[int] = 500
    title: ClassVar[str] = "Internal error"
    definite: bool = False

    def __init__(self, detail: str | None = None, **extra: object) -> None:
        super().__init__(detail or str(type(self).__doc__).partition("\n")[0])
        self.extra = extra

    @property
    def detail(self) -> str:
        """The error message, which explains what went wrong and how to fix it."""
        return str(self.args[0])

    @property
    def retry_after(self) -> int | None:
        """The number of seconds to wait before retrying, or None if the error does not specify one."""
        seconds = self.extra.get("retry_after_seconds")
        return seconds if isinstance(seconds, int) else None

    def problem(self) -> dict[str, object]:
        """Return the error as an RFC 9457 problem document.

        Its `type` is `about:blank`, so its `title` is the HTTP status phrase. Use `code` to distinguish
        errors.

        Returns:
            The document's fields, including those in `extra`.
        """
        from http import HTTPStatus  # imported lazily: CLI commands do not need it

        return {
            "type": "about:blank",
            "title": HTTPStatus(self.status).phrase,
            "status": self.status,
            "detail": self.detail,
            "code": self.code,
            "definite": self.definite,
            **self.extra,
        }


class InvalidRequest(TesseraError):
    """The request has an invalid field or exceeds a limit.

    `detail` names the field and what was expected. Correct the request before sending it again.
    """

    code = "invalid_request"
    status = 400
    title = "Invalid request"
    definite = True


class UnsupportedMedia(InvalidRequest):
    """The request body is compressed or is not JSON. Send uncompressed JSON in UTF-8."""

    status = 415


class TargetTooLong(InvalidRequest):
    """The request's path and query string are too long. Shorten the query."""

    status = 414


class HeadersTooLarge(InvalidRequest):
    """The request has too many headers, or they are too large. Send fewer or shorter headers."""

    status = 431


class Unauthorized(TesseraError):
    """The API key is missing, unknown, expired or revoked.

    Retrying will not help. Set `TESSERA_KEY` to a valid key, or ask an administrator for a new one.
    """

    code = "unauthorized"
    status = 401
    title = "Unauthorized"
    definite = True


class Forbidden(TesseraError):
    """The API key does not grant access to this queue, task kind or record store.

    Retrying will not help. Use a key that grants the access named in `detail`.
    """

    code = "forbidden"
    status = 403
    title = "Forbidden"
    definite = True


class ScopeDenied(TesseraError):
    """The API key lacks a required permission, or does not hold the lease.

    A key may be limited to tasks with certain side effects (effect classes, such as `write-repo`), and some
    operations need a scope, such as `admin`. Retrying will not help. Use a key with the required permission.
    To act on a lease, use the key that claimed the task.
    """

    code = "scope_denied"
    status = 403
    title = "Scope denied"
    definite = True


class NotFound(TesseraError):
    """The requested item does not exist.

    `detail` names the missing task, queue, record or other item. Check its spelling, and check that you are
    connected to the right store. If retention has removed a task, `removed_on` has the date. A read with
    `follow` also gets `ending`, with the id and final state of its last known replacement.
    """

    code = "not_found"
    status = 404
    title = "Not found"
    definite = True


class MethodNotAllowed(TesseraError):
    """This path does not support the HTTP method. Use one of the methods in the Allow header."""

    code = "method_not_allowed"
    status = 405
    title = "Method not allowed"
    definite = True


class StaleLease(TesseraError):
    """The lease has expired, ended or been replaced, or never existed. Claim a new task.

    Raised when a worker uses a fencing token that is no longer valid. Nothing was stored, and another worker
    may now hold the task, so stop working on it. To avoid expiry, send heartbeats more often or use a longer
    lease.
    """

    code = "stale_lease"
    status = 409
    title = "Stale lease"
    definite = True


class VersionConflict(TesseraError):
    """The current version is not the expected one, because another write came first.

    `extra["current_version"]` is the current version, or None if the item does not exist. Read the item
    again, reapply your change and retry with that version.
    """

    code = "version_conflict"
    status = 409
    title = "Version conflict"
    definite = True


class IdempotencyConflict(TesseraError):
    """The idempotency key or task id is already used by a different request.

    To retry a request, send it unchanged. For a new request, use a new key or id.
    """

    code = "idempotency_conflict"
    status = 409
    title = "Idempotency conflict"
    definite = True


class InvalidState(TesseraError):
    """The task's current state does not allow this operation.

    For example, only a parked task can be resumed. Fetch the task to check its state.
    """

    code = "invalid_state"
    status = 409
    title = "Invalid state"
    definite = True


class RangeNotSatisfiable(TesseraError):
    """The byte range is empty or starts past the end of the content.

    `extra["size"]` is the content's size in bytes. Request a range within it.
    """

    code = "range_not_satisfiable"
    status = 416
    title = "Range not satisfiable"
    definite = True


class RateLimited(TesseraError):
    """A rate limit was exceeded, or too many claims are waiting.

    A claim is a worker's request for a task. The service raises this error when it is overloaded with claims,
    when an API key claims too often, or after too many invalid keys. Wait `retry_after` seconds, then retry.
    """

    code = "rate_limited"
    status = 429
    title = "Rate limited"
    definite = True


class Unavailable(TesseraError):
    """The store is temporarily unavailable.

    Raised when the service or database is unreachable, busy or unable to write. Retry with backoff. Unless
    `definite` is True, the request may have taken effect, so retry it with the same idempotency key.
    """

    code = "unavailable"
    status = 503
    title = "Unavailable"

    def __init__(
        self,
        detail: str | None = None,
        *,
        definite: bool = False,
        inside: str | None = None,
        permanent: bool = False,
        **extra: object,
    ) -> None:
        """Create the error.

        Args:
            detail: The error message.
            definite: True if the request is known to have changed nothing.
            inside: Information for the store's operator only, such as the database address. It is included in
                `str(error)`, and so in CLI output and logs, but never in an HTTP response.
            permanent: True if waiting will not help, as with a wrong password or a closed store.
            **extra: Additional fields for the HTTP error response.
        """
        super().__init__(detail, **extra)
        self.definite = definite
        self.inside = inside
        self.permanent = permanent

    def __str__(self) -> str:
        return self.detail if self.inside is None else f"{self.detail}: {self.inside}"


class TaskFailed(Exception):
    """Raised when you ask for the output of a task, and there is no output to return.

    This is not a `TesseraError`, because the request itself succeeded.

    Attributes:
        task_id: The task's id. If the task was requeued, the id of the latest task that replaced it.
        state: "dead" or "cancelled", or "done" if the output is corrupt or was removed by retention.
            "refused" if a coding agent's work may not land, or its output is not valid.
        error: The last error, the reason for the cancellation, or what happened to the output.
    """

    def __init__(self, task_id: str, state: str, error: str | None) -> None:
        super().__init__(task_id, state, error)
        self.task_id = task_id
        self.state = state
        self.error = error

    def __str__(self) -> str:
        # Keep the stored state's name: a replay fails if this text was a step's input and has changed.
        summary = f"task {self.task_id} is {self.state}"
        return f"{summary}: {self.error}" if self.error else summary


def from_problem(problem: dict[str, Any]) -> TesseraError:
    """Convert an RFC 9457 problem document from the service into the matching exception.

    The exception is returned, not raised. An unknown `code` produces a plain `TesseraError`.
    """
    code = str(problem.get("code"))
    kind = _BY_STATUS.get((code, problem.get("status"))) or REGISTRY.get(code, TesseraError)
    error = kind(str(problem.get("detail", "")))
    error.definite = bool(problem.get("definite", error.definite))
    known = {"type", "title", "status", "detail", "code", "definite"}
    error.extra = {name: value for name, value in problem.items() if name not in known}
    return error


_PRIMARY: list[type[TesseraError]] = [TesseraError, *TesseraError.__subclasses__()]
REGISTRY: dict[str, type[TesseraError]] = {kind.code: kind for kind in _PRIMARY}
# All error classes. A subclass that shares its parent's code but has its own status follows the parent.
KINDS: tuple[type[TesseraError], ...] = tuple(
    error_class
    for kind in _PRIMARY
    for error_class in (kind, *(kind.__subclasses__() if kind is not TesseraError else ()))
)
_BY_STATUS: dict[tuple[str, object], type[TesseraError]] = {(kind.code, kind.status): kind for kind in KINDS}
