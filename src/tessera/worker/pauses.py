"""Let a worker's tasks continue after the machine has slept or the process was stopped.

Why: docs/decisions/leases-and-claims.md#a-pause-is-not-a-failure
"""

from __future__ import annotations

from typing import Any, BinaryIO

import msgspec

from tessera.core.errors import StaleLease
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.library import Door, Tessera
from tessera.worker.held_lease import HeldLease


class ClaimDelay:
    """Delays claims after a pause, so that the machine's workers can first reclaim their own tasks.

    During a pause, the wall clock gains on `elapsed_us`. For a stopped process, that needs a runtime from
    `awake_time.without_pauses`.
    """

    def __init__(self, runtime: Runtime, seconds: int) -> None:
        """Delay claims for `seconds` after a pause that was longer than that."""
        self._runtime = runtime
        self._delay_us = seconds * SECOND_US
        self._until_us = runtime.elapsed_us()
        self._lead_us = runtime.now_us() - self._until_us

    def seconds(self) -> float:
        """Return the seconds to wait before the next claim."""
        elapsed_us = self._runtime.elapsed_us()
        lead_us = self._runtime.now_us() - elapsed_us
        if lead_us - self._lead_us > self._delay_us:
            self._until_us = elapsed_us + self._delay_us
        self._lead_us = lead_us
        return max(0, self._until_us - elapsed_us) / SECOND_US


class ReclaimingTransport:
    """Repeats a handler's request under a new lease, if it finds the lapse before a heartbeat does."""

    def __init__(self, transport: Door, held: HeldLease) -> None:
        self._transport = transport
        self._held = held

    def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Run an operation."""
        try:
            return self._transport.call(verb, ask, body)
        except StaleLease:
            if verb == "reclaim" or not isinstance(body, bytes) or not self._has_newer_token(ask):
                raise
        fields = msgspec.json.decode(ask, type=dict[str, msgspec.Raw])
        request = {**fields, "fencing_token": self._held.lease.fencing_token}
        return self._transport.call(verb, msgspec.json.encode(request), body)

    def as_key(self, secret: str) -> Door:
        """Return a transport for another API key, which cannot use the lease."""
        return self._transport.as_key(secret)

    def close(self) -> None:
        """Close the underlying transport."""
        self._transport.close()

    def _has_newer_token(self, ask: bytes) -> bool:
        """Reclaim the lease if necessary. Return True if the rejected request is worth repeating."""
        held = self._held
        request = msgspec.json.decode(ask, type=dict)
        if request.get("task_id") != held.lease.task_id or "fencing_token" not in request:
            return False
        return request["fencing_token"] != held.lease.fencing_token or held.reclaim(Tessera(self._transport))
