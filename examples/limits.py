"""Concurrency limits: run two requests at a time per account, and pause if the provider throttles.

python examples/limits.py
"""

from __future__ import annotations

import tempfile
import threading
from collections import Counter
from pathlib import Path
from typing import Any

import tessera
from tessera.models import Lease
from tessera.worker import Context, Release, Worker


class Provider:
    """A fake API that rejects more than two concurrent requests per account."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._in_flight: Counter[str] = Counter()
        self.peak = 0

    def request(self, account: str, context: Context) -> str | None:
        """Return a response, or None if the account has too many requests in flight."""
        with self._lock:
            self._in_flight[account] += 1
            self.peak = max(self.peak, self._in_flight[account])
            throttled = self._in_flight[account] > 2
        context.wait(0.02)
        with self._lock:
            self._in_flight[account] -= 1
        return None if throttled else f"hello {account}"


def main() -> None:
    """Run six workers for two accounts without exceeding the provider's limit."""
    provider = Provider()
    with tempfile.TemporaryDirectory() as directory:
        path = str(Path(directory) / "tessera.db")
        with tessera.open(path) as store:
            store.define_queue("calls")
            store.define_limit("calls", resource="account:*", at_once=2)
            for number in range(12):
                account = "acme" if number < 10 else "small"
                store.enqueue(
                    queue="calls", kind="request", brief={"account": account}, uses=[f"account:{account}"]
                )

            worker = Worker("calls", path, parallel=6, poll_seconds=0.05)

            @worker.handles("request")
            def request(lease: Lease, context: Context) -> Any:
                response = provider.request(lease.brief["account"], context)
                return Release(pause_seconds=1) if response is None else response

            worker.run(drain=True)
            done = store.counts().queues["calls"].done
    print(f"{done} calls are done; peak concurrency per account: {provider.peak}")


if __name__ == "__main__":
    main()
