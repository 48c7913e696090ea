"""The return type of `Tessera.submit_and_claim`, which submits results and claims new tasks."""

from __future__ import annotations

from msgspec import Struct

from tessera.core.errors import TesseraError
from tessera.queue.models import Lease, Receipt


class ReceiptsAndLeases(Struct, frozen=True):
    """The result of `submit_and_claim`: a receipt or error for each submit, and the new leases.

    If `leases` is empty, wait `retry_after_seconds` and call `claim_batch`. A failure to claim is not raised
    here. It gives a delay of 0, and `claim_batch` raises the error if it persists.
    """

    results: list[Receipt | TesseraError]
    leases: list[Lease]
    retry_after_seconds: int
