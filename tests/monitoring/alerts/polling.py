"""A real notifier that polls only when the test asks, on a scripted clock."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from tessera.core.runtime import real_runtime
from tessera.library import Tessera
from tessera.monitoring.alerts.notifier import Notifier
from tessera.monitoring.alerts.rules_file import read_rules
from tessera.testing import World


class ManualNotifier:
    """A notifier that a test drives. Backoff follows the `world` clock, and signatures use real time."""

    def __init__(self, store: Tessera, rules_file: str, world: World) -> None:
        self._engine = store._transport._engine
        runtime = replace(real_runtime(), elapsed_us=lambda: world.elapsed_us)
        self._notifier = Notifier(read_rules(rules_file), runtime)
        self._runner = asyncio.Runner()

    def poll(self) -> None:
        """Poll once, and wait for every delivery that the poll starts."""
        self._runner.run(self._poll())

    def close(self) -> None:
        """Close the channels and give up the sender role."""
        with self._runner:
            self._runner.run(self._notifier._shut_down(self))

    async def read(self, *args: Any) -> Any:
        """Run a read-only operation for the notifier."""
        return self._engine.read(*args)

    async def submit(self, *args: Any) -> Any:
        """Run a write operation for the notifier."""
        return self._engine.submit(*args).result()

    async def _poll(self) -> None:
        await self._notifier._poll(self, asyncio.Event())
        while sending := [task for channel in self._notifier._channels for task in channel.in_flight]:
            await asyncio.wait(sending)


def park_with(store: Tessera, questions: Sequence[str]) -> list[str]:
    """Park one new task in queue `q` for each question, and return the task ids."""
    task_ids = []
    for question in questions:
        task_ids.append(store.enqueue_batch([dict(queue="q", kind="k", brief={})])[0])
        lease = store.claim("q", "w")
        store.park(lease.task_id, lease.fencing_token, question)
    return task_ids


def fail_with(store: Tessera, errors: Sequence[str]) -> list[str]:
    """Fail one new task in queue `q` with each error, and return the task ids."""
    task_ids = []
    for start in range(0, len(errors), 100):
        batch = errors[start : start + 100]
        store.enqueue_batch([dict(queue="q", kind="k", brief={}) for _ in batch])
        leases = store.claim_batch("q", "w", len(batch))
        store.submit_batch(
            dict(
                task_id=lease.task_id,
                fencing_token=lease.fencing_token,
                idempotency_key=lease.task_id,
                ok=False,
                error=error,
            )
            for lease, error in zip(leases, batch, strict=True)
        )
        task_ids += [lease.task_id for lease in leases]
    return task_ids
