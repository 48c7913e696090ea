"""Wait for a store that is down.

`Outage` and `when_available` are for retry loops, as when a worker starts. `wait_out_outages` wraps a
handler's transport (a `Door`), whose `call` takes an operation's name (`verb`) and its JSON request (`ask`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, BinaryIO, Final, TypeVar

import msgspec

from tessera.api.operations import OPERATIONS
from tessera.client.retries import UploadRefused, repeatable
from tessera.core.runtime import Runtime
from tessera.library import Door, Tessera
from tessera.worker.batches import TRANSIENT_ERRORS
from tessera.worker.context import Context
from tessera.worker.lease_state import DELIVERY_US_MAX
from tessera.worker.reports import log

T = TypeVar("T")
RETRY_SECONDS: Final = 1.0


class Outage:
    """A reusable context manager that suppresses the errors of a store that may come back.

    Attributes:
        error: The error of the last `with` block, or None. It is logged whenever its message changes.
    """

    error: BaseException | None = None

    def __enter__(self) -> None:
        """Start a try."""

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        is_outage = isinstance(error, TRANSIENT_ERRORS) and not getattr(error, "permanent", False)
        if is_outage and str(error) != str(self.error):
            log.warning("waiting for the store: %s", error)
        self.error = error
        return is_outage


def when_available(runtime: Runtime, request: Callable[[], T]) -> T:
    """Call `request` until the store is available, and return its result."""
    outage = Outage()
    while True:
        with outage:
            return request()
        runtime.sleep(RETRY_SECONDS)


def wait_out_outages(context: Context) -> None:
    """Make `context` and its store retry every call that is safe to repeat, while the lease is live.

    This is for handlers whose work is too costly to repeat.
    """
    context._store = Tessera(_PatientTransport(context.store.door, context))


class _PatientTransport:
    """A transport that repeats a request during an outage, if that is safe and the lease is live."""

    def __init__(self, transport: Door, context: Context) -> None:
        self._transport = transport
        self._context = context

    def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        held = self._context.held_lease
        deadline_us = held.link.runtime.elapsed_us() + DELIVERY_US_MAX  # the lease may be renewed forever
        while True:
            try:
                return self._transport.call(verb, ask, body)
            except TRANSIENT_ERRORS as error:
                is_safe = isinstance(body, bytes) and (error.definite or _is_repeatable(verb, ask))
                is_wanted = held.state.is_patient and held.seconds_left > 0 and not self._context.stopping
                if (
                    not (is_safe and is_wanted)
                    or _will_last(error)
                    or held.link.runtime.elapsed_us() > deadline_us
                ):
                    raise
            held.link.runtime.sleep(RETRY_SECONDS)

    def as_key(self, secret: str) -> _PatientTransport:
        return _PatientTransport(self._transport.as_key(secret), self._context)

    def close(self) -> None:
        self._transport.close()


def _is_repeatable(verb: str, ask: bytes) -> bool:
    fields = msgspec.json.decode(ask, type=dict[str, msgspec.Raw])
    return repeatable(
        OPERATIONS[verb], {name: value for name, value in fields.items() if bytes(value) != b"null"}
    )


def _will_last(error: Exception) -> bool:
    return getattr(error, "permanent", False) or (isinstance(error, UploadRefused) and error.is_large)
