"""The return type of `Tessera.submit_and_claim`, which submits results and claims new tasks."""

from __future__ import annotations

from msgspec import Struct

from tessera.core.errors import TesseraError
from tessera.queue.models import Lease, Receipt


class ReceiptsAndLeases(Struct, frozen=True):
    """The result of `submit_and_claim`: a receipt or error for each submit, and the new leases.

    If `leases` is empty, wait `retry_after_seconds` and call `claim_batch`. If claiming failed, no error is
    raised: `leases` is empty and `retry_after_seconds` is 0. If the problem persists, `claim_batch` raises
    the error.
    """

    results: list[Receipt | TesseraError]
    leases: list[Lease]
    retry_after_seconds: int
