"""The errors that each operation can return over HTTP: its own, and those of the HTTP layer."""

from __future__ import annotations

from typing import Final

from tessera.api.operations import Row
from tessera.core import errors
from tessera.server.http.builtin_routes import OPEN_PATHS
from tessera.server.openapi.operation_errors import OPERATION_ERRORS

ErrorClass = type[errors.TesseraError]
# Any request can be malformed, be too large, carry an API key in its query string, or fail internally.
COMMON_ERRORS: Final[frozenset[ErrorClass]] = frozenset(
    {
        errors.InvalidRequest,
        errors.TargetTooLong,
        errors.HeadersTooLarge,
        errors.Unauthorized,
        errors.TesseraError,
    }
)


def http_errors(row: Row) -> frozenset[ErrorClass]:
    """Return every error class that a request for the operation can fail with."""
    own = (getattr(errors, name) for name in OPERATION_ERRORS.get(row.name, "").split())
    classes = {*COMMON_ERRORS, errors.Unavailable, *own}
    if row.path not in OPEN_PATHS:
        classes.add(errors.Forbidden)  # wrong or missing edge secret
    if row.needs != "nothing":
        classes.add(errors.RateLimited)  # too many invalid API keys
    if row.method != "GET":
        classes.add(errors.UnsupportedMedia)
    return frozenset(classes)
