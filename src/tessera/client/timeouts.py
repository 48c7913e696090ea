"""How long a request may take: it times out on silence, within a generous overall limit.

Why: docs/decisions/clients-and-workers.md#transfers-time-out-on-silence
"""

from __future__ import annotations

from typing import Final

from tessera.client.http_messages import Sent, no_response_error
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime

CHUNK_BYTES: Final = 64 << 10  # the steps in which a transfer shows its progress
CONNECT_SECONDS: Final = 5.0
SILENCE_SECONDS: Final = 30.0
TRANSFER_SECONDS_MAX: Final = 3_600
DRAIN_BYTES_PER_SECOND: Final = 4_000  # the slowest rate at which buffers are expected to pass a body on
DRAIN_SECONDS_MAX: Final = 270


class Timeouts:
    """The time limits for one try of a request.

    Attributes:
        silence_seconds: The longest pause while bytes are sent or received.
        response_seconds: The longest wait for the response to begin. A body that has been sent may still be
            in the buffers of the kernel, a tunnel or a proxy, where its progress cannot be seen.
    """

    def __init__(self, sent: Sent, runtime: Runtime) -> None:
        drain_seconds = min(sent.body_bytes // DRAIN_BYTES_PER_SECOND, DRAIN_SECONDS_MAX)
        self.silence_seconds = SILENCE_SECONDS
        self.response_seconds = SILENCE_SECONDS + sent.waits_seconds + drain_seconds
        self._elapsed_us = runtime.elapsed_us
        self._deadline_us = runtime.elapsed_us() + TRANSFER_SECONDS_MAX * SECOND_US

    def check_total(self) -> None:
        """Raise `Unavailable` if the transfer has reached its overall limit."""
        if self._elapsed_us() > self._deadline_us:
            raise no_response_error(f"the transfer took more than {TRANSFER_SECONDS_MAX:,} seconds")
