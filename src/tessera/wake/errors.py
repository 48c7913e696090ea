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

    code = "internal"
    definite = False


class ProtocolMismatch(WakeError):
    """The client and the service use different major protocol versions."""

    code = "protocol_mismatch"
    status = 400


class MissingCapability(WakeError):
    """The service does not support a required capability."""

    code = "missing_capability"
    status = 400


class UnknownOp(WakeError):
    """The operation does not exist."""

    code = "unknown_op"
    status = 400


class InvalidJson(WakeError):
    """The request is not a JSON object."""

    code = "invalid_json"
    status = 400


class InvalidUtf8(WakeError):
    """The request is not valid UTF-8."""

    code = "invalid_utf8"
    status = 400


class LineTooLong(WakeError):
    """The request is larger than the protocol allows."""

    code = "line_too_long"
    status = 413


class InvalidRequest(WakeError):
    """A request field is missing or invalid."""

    code = "invalid_request"
    status = 400


class BodyTooLarge(WakeError):
    """The wake-up prompt's text is larger than 8 KiB."""

    code = "body_too_large"
    status = 413


class MetadataTooLarge(WakeError):
    """The metadata is larger than 4 KiB as JSON."""

    code = "metadata_too_large"
    status = 413


class Forbidden(WakeError):
    """The client and the wake service run as different users, or the session's token is wrong."""

    code = "forbidden"
    status = 403


class Busy(WakeError):
    """The service has too many connections. Try again."""

    code = "busy"
    status = 503
    retryable = True


class TimedOut(WakeError):
    """The wake service did not receive the whole request in time."""

    code = "timeout"
    status = 408
    retryable = True


class ShuttingDown(WakeError):
    """The service is shutting down. Try again."""

    code = "shutting_down"
    status = 503
    retryable = True


class UnknownRepo(WakeError):
    """The repository is unknown to `gita`, a multi-repository tool. Add it with `gita add PATH`."""

    code = "unknown_repo"
    status = 404


class AmbiguousRepo(WakeError):
    """The `gita` tool lists several repositories under this name. Use `gita rename` to fix that."""

    code = "ambiguous_repo"
    status = 409


class Unavailable(WakeError):
    """This repository has no live agent session; the prompt was not stored.

    The code is `unavailable`. Retry once an agent is running in the repository.
    """

    code = "unavailable"
    status = 503
    retryable = True


class AmbiguousEndpoint(WakeError):
    """This repository has several live agent sessions. Choose one with `endpoint_id`.

    The code is `ambiguous_endpoint`, and `extra["endpoints"]` lists the candidates' ids.
    """

    code = "ambiguous_endpoint"
    status = 409


class IdempotencyConflict(WakeError):
    """The idempotency key was already used for a different message."""

    code = "idempotency_conflict"
    status = 409


class NotFound(WakeError):
    """The wake-up prompt or registered agent session does not exist."""

    code = "not_found"
    status = 404


class InvalidState(WakeError):
    """The wake-up prompt's current state does not allow this operation."""

    code = "invalid_state"
    status = 409


class EndpointLive(WakeError):
    """A live agent session already has this name. Use --replace or choose another name."""

    code = "endpoint_live"
    status = 409


class EndpointGone(WakeError):
    """The agent session's registration has ended. Register the session again."""

    code = "endpoint_gone"
    status = 410


class Storage(WakeError):
    """The message store is temporarily not writable."""

    code = "storage"
    status = 503
    retryable = True


class NoService(WakeError):
    """Cannot connect to the wake service. Start it with `tessera wake serve`."""

    code = "no_service"
    status = 503
    retryable = True
    definite = False


_KINDS: list[type[WakeError]] = WakeError.__subclasses__()
REGISTRY: dict[str, type[WakeError]] = {kind.code: kind for kind in _KINDS}


def from_wire(error: dict[str, Any]) -> WakeError:
    """Build the exception for the `error` object of a response."""
    rest = {name: value for name, value in error.items() if name not in {"code", "message", "retryable"}}
    return REGISTRY.get(str(error.get("code")), Internal)(str(error.get("message", "")), **rest)
