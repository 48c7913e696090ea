"""Count steps against the limits that apply across all queues.

A step takes a permit for each resource that it uses, and returns it when its outcome is recorded. A permit
whose lease has ended no longer counts as running. Steps and tasks are counted separately.

Why: docs/decisions/applications.md#limits-on-steps
"""

from __future__ import annotations

from collections.abc import Sequence
from types import SimpleNamespace

from tessera.core.limits import SECOND_US
from tessera.limits import shared_usage
from tessera.limits.rows import PermitUsage
from tessera.limits.rules import MINUTE_US, Rule
from tessera.limits.shared_usage import SharedResources
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction


class Permits:
    """A step's request for permits. The constructor only reads.

    Attributes:
        wait_seconds: None if the step may start. Otherwise the time until it may, or 0 if that is unknown.
    """

    def __init__(self, tx: Transaction, task: TaskRow, permit: str, resources: Sequence[str]) -> None:
        shared, self._task, self._permit = SharedResources(tx), task, permit
        shared_usage.lock(tx)
        shared.read(resources)
        self._limited: list[str] = []
        times_us = []
        for name, tasks_usage in shared.usages.items():
            usage = tx.one("permit_usage", resource=name, permit=permit, now=tx.now, since=tx.now - MINUTE_US)
            if not usage.is_held:  # or else the request is a repeat
                self._limited.append(name)
                times_us += [_opens_at(tasks_usage.limit, usage, tx.now)]
                times_us += [tasks_usage.paused_until] if tasks_usage.paused_until > tx.now else []
        opens_at = max(filter(None, times_us), default=None)
        self.wait_seconds = opens_at and (opens_at - tx.now) / SECOND_US

    def write(self, tx: Transaction) -> None:
        """Take the permits if the step may start, and forget those that no longer count."""
        if self.wait_seconds is None and self._limited:
            shared = dict(
                permit=self._permit, serial=self._task.serial, attempt=self._task.attempts, now=tx.now
            )
            rows = [
                SimpleNamespace(resource=name, since=tx.now - MINUTE_US, **shared) for name in self._limited
            ]
            tx.save_any("forget_permits", rows)
            tx.save_all("insert_permit", rows)


def _opens_at(limit: Rule, usage: PermitUsage, now: int) -> int | None:
    """Return None if a limit lets a step start. Otherwise return when it will, or `now` if unknown."""
    if limit.per_minute is not None and usage.started >= limit.per_minute:
        return usage.first_started_at + MINUTE_US
    if limit.at_once is not None and usage.running >= limit.at_once:
        return now
    if limit.tokens_per_minute is None or not (usage.running or usage.tokens):
        return None
    # A step's tokens are known only when it ends, so running steps count as average ones.
    expected = usage.tokens + (usage.running + 1) * usage.tokens / usage.ended if usage.ended else None
    return now if expected is None or expected > limit.tokens_per_minute else None
