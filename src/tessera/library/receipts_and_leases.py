"""The result of `Tessera.submit_and_claim`."""

from __future__ import annotations

from msgspec import Struct

from tessera.core.errors import TesseraError
from tessera.queue.models import Lease, Receipt


class ReceiptsAndLeases(Struct, frozen=True):
    """The receipt or error for each submit, in the order given, and the new leases.

    If `leases` is empty, call `claim_batch` after `retry_after_seconds`. A value of 0 means that the claim
    failed or was skipped, so call `claim_batch` immediately to get the tasks or the error.
    """

    results: list[Receipt | TesseraError]
    leases: list[Lease]
    retry_after_seconds: int
