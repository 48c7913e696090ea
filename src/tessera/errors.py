"""The exceptions that Tessera raises. Catch `TesseraError` to handle any failed request."""

from typing import TYPE_CHECKING

from tessera.core.documents.plain_json import InvalidValue
from tessera.core.errors import (
    KINDS,
    REGISTRY,
    Forbidden,
    HeadersTooLarge,
    IdempotencyConflict,
    InvalidRequest,
    InvalidState,
    MethodNotAllowed,
    NotFound,
    RangeNotSatisfiable,
    RateLimited,
    ScopeDenied,
    StaleLease,
    TargetTooLong,
    TaskFailed,
    TesseraError,
    Unauthorized,
    Unavailable,
    UnsupportedMedia,
    VersionConflict,
    from_problem,
)

if TYPE_CHECKING:
    from tessera.durable.errors import (
        ApprovalTimeout,
        CodeChanged,
        InvalidMessage,
        MessageTimeout,
        StepStopped,
        TaskCrashed,
    )
else:

    def __getattr__(name: str) -> type[Exception]:
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from tessera.durable import errors  # imported lazily: it loads the worker

        return getattr(errors, name)

    def __dir__() -> list[str]:
        return __all__


__all__ = [
    "KINDS",
    "REGISTRY",
    "ApprovalTimeout",
    "CodeChanged",
    "Forbidden",
    "HeadersTooLarge",
    "IdempotencyConflict",
    "InvalidMessage",
    "InvalidRequest",
    "InvalidState",
    "InvalidValue",
    "MessageTimeout",
    "MethodNotAllowed",
    "NotFound",
    "RangeNotSatisfiable",
    "RateLimited",
    "ScopeDenied",
    "StaleLease",
    "StepStopped",
    "TargetTooLong",
    "TaskCrashed",
    "TaskFailed",
    "TesseraError",
    "Unauthorized",
    "Unavailable",
    "UnsupportedMedia",
    "VersionConflict",
    "from_problem",
]
