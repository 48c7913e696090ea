"""A client that fails over between several nodes."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import TypeVar

import tessera
from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.library import Tessera

PATIENCE_SECONDS = 90  # give up if no node responds for this long
PAUSE_SECONDS = 0.05

Answer = TypeVar("Answer")


class AnyNode:
    """A client for each node, all with the same API key. Not thread-safe."""

    def __init__(self, urls: Sequence[str], key: str | None = None, first: int = 0) -> None:
        self._clients = [tessera.Client(url, key, retries=0) for url in urls]
        self._at = first % len(urls)

    def ask(self, act: Callable[[Tessera], Answer], idempotent: bool = True) -> Answer:
        """Run an action, moving to the next node after `Unavailable` or `RateLimited`.

        An action that may already have taken effect is retried only if it is `idempotent`. Otherwise the
        error is raised with `definite` set to False.
        """
        end = time.monotonic() + PATIENCE_SECONDS
        attempts = 0
        while True:
            try:
                return act(self._clients[self._at])
            except (Unavailable, RateLimited) as refusal:
                if not (refusal.definite or idempotent) or time.monotonic() > end:
                    raise
            self._at = (self._at + 1) % len(self._clients)
            attempts += 1
            if attempts % len(self._clients) == 0:
                time.sleep(PAUSE_SECONDS)

    def close(self) -> None:
        """Close all connections."""
        for client in self._clients:
            client.close()


def is_unknown(refusal: TesseraError) -> bool:
    """Return True if the failed request may have taken effect."""
    return isinstance(refusal, Unavailable | RateLimited) and not refusal.definite
