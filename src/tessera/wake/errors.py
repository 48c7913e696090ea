"""Errors of the wake service, one class per protocol error code.

The first line of each class's docstring is its default error message. `retryable` is True if the same request
may succeed later, and `definite` is True if the request is known to have changed nothing.
"""

from __future__ import annotations

from typing import Any, ClassVar

from tessera.core.errors import TesseraError


class WakeError(TesseraError):
    """An unexpected error occurred in the wake service.

    This is the base class of all wake errors.

    Attributes:
        code: A stable identifier, such as `unavailable`, `unknown_repo` or `no_service`.
        detail: A human-readable description.
        retryable: True if the same request may succeed later.
        definite: True if the request is known to have changed nothing.
        extra: Additional fields specific to the error.
    """

    retryable: ClassVar[bool] = False
    definite = True

    def wire(self) -> dict[str, object]:
        """Return the error as the protocol's JSON object, with `code`, `message` and `retryable`."""
        return {"code": self.code, "message": self.detail, "retryable": self.retryable, **self.extra}


class Internal(WakeError):
    """An unexpected error occurred in the wake service. See its log for details."""

    code, definite = "internal", False


class ProtocolMismatch(WakeError):
    """The client and the service use different major protocol versions."""

    code, status = "protocol_mismatch", 400


class MissingCapability(WakeError):
    """The service does not support a required capability."""

    code, status = "missing_capability", 400


class UnknownOp(WakeError):
    """The operation does not exist."""

    code, status = "unknown_op", 400


class InvalidJson(WakeError):
    """The request is not a JSON object."""

    code, status = "invalid_json", 400


class InvalidUtf8(WakeError):
    """The request is not valid UTF-8."""

    code, status = "invalid_utf8", 400


class LineTooLong(WakeError):
    """The request is larger than the protocol allows."""

    code, status = "line_too_long", 413


class InvalidRequest(WakeError):
    """A request field is missing or invalid."""

    code, status = "invalid_request", 400


class BodyTooLarge(WakeError):
    """The wake-up prompt's text is larger than 8 KiB."""

    code, status = "body_too_large", 413


class MetadataTooLarge(WakeError):
    """The metadata is larger than 4 KiB as JSON."""

    code, status = "metadata_too_large", 413


class Forbidden(WakeError):
    """The client and the wake service run as different users, or the session's token is wrong."""

    code, status = "forbidden", 403


class Busy(WakeError):
    """The service has too many connections. Try again."""

    code, status, retryable = "busy", 503, True


class TimedOut(WakeError):
    """The wake service did not receive the whole request in time."""

    code, status, retryable = "timeout", 408, True


class ShuttingDown(WakeError):
    """The service is shutting down. Try again."""

    code, status, retryable = "shutting_down", 503, True


class UnknownRepo(WakeError):
    """The repository is unknown to `gita`, a multi-repository tool. Add it with `gita add PATH`."""

    code, status = "unknown_repo", 404


class AmbiguousRepo(WakeError):
    """The `gita` tool lists several repositories under this name. Use `gita rename` to fix that."""

    code, status = "ambiguous_repo", 409


class Unavailable(WakeError):
    """This repository has no live agent session; the prompt was not stored.

    The code is `unavailable`. Retry once an agent is running in the repository.
    """

    code, status, retryable = "unavailable", 503, True


class AmbiguousEndpoint(WakeError):
    """This repository has several live agent sessions. Choose one with `endpoint_id`.

    The code is `ambiguous_endpoint`, and `extra["endpoints"]` lists the candidates' ids.
    """

    code, status = "ambiguous_endpoint", 409


class IdempotencyConflict(WakeError):
    """The idempotency key was already used for a different message."""

    code, status = "idempotency_conflict", 409


class NotFound(WakeError):
    """The wake-up prompt or registered agent session does not exist."""

    code, status = "not_found", 404


class InvalidState(WakeError):
    """The wake-up prompt's current state does not allow this operation."""

    code, status = "invalid_state", 409


class EndpointLive(WakeError):
    """A live agent session already has this name. Use --replace or choose another name."""

    code, status = "endpoint_live", 409


class EndpointGone(WakeError):
    """The agent session's registration has ended. Register the session again."""

    code, status = "endpoint_gone", 410


class Storage(WakeError):
    """The message store is temporarily not writable."""

    code, status, retryable = "storage", 503, True


class NoService(WakeError):
    """Cannot connect to the wake service. Start it with `tessera wake serve`."""

    code, status, retryable = "no_service", 503, True
    definite = False


_KINDS: list[type[WakeError]] = WakeError.__subclasses__()
REGISTRY: dict[str, type[WakeError]] = {kind.code: kind for kind in _KINDS}


def from_wire(error: dict[str, Any]) -> WakeError:
    """Build the exception for the `error` object of a response."""
    rest = {name: value for name, value in error.items() if name not in {"code", "message", "retryable"}}
    return REGISTRY.get(str(error.get("code")), Internal)(str(error.get("message", "")), **rest)
