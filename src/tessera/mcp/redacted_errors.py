"""Redact the errors in a response for a model. The regular tools mirror the HTTP API, as stored."""

from __future__ import annotations

from typing import Any

from msgspec import structs

from tessera.core.credentials.redaction import redact
from tessera.core.models import Model


def redact_errors(response: Any) -> Any:
    """Return a copy of a response with its `error` and `last_error` redacted, also in nested models."""
    if isinstance(response, list):
        return [redact_errors(item) for item in response]
    if not isinstance(response, Model):
        return response
    fields = {
        name: redact(value) if name in ("error", "last_error") and value else redact_errors(value)
        for name, value in structs.asdict(response).items()
    }
    return structs.replace(response, **fields)
