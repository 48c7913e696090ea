"""The result of `Tessera.submit_and_claim`."""

from __future__ import annotations

from msgspec import Struct

from tessera.core.errors import TesseraError
from tessera.queue.models import Lease, Receipt


class ReceiptsAndLeases(Struct, frozen=True):
    """The result of `submit_and_claim`: a receipt or error for each submit, and the new leases.

    If `leases` is empty, call `claim_batch` after `retry_after_seconds`. A delay of 0 means that claiming new
    tasks failed or was skipped. `claim_batch` then returns the tasks or raises the error.
    """

    results: list[Receipt | TesseraError]
    leases: list[Lease]
    retry_after_seconds: int
