"""Create the queues of `tessera up`, with leases that suit coding agents."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from tessera.core.errors import Forbidden, InvalidRequest, ScopeDenied
from tessera.library import Tessera
from tessera.queue.models import QueueConfig

LEASE_SECONDS: Final = 3_600  # the maximum, because an agent is stopped and resumed when its lease ends
HEARTBEAT_SECONDS: Final = 10  # a worker learns from a heartbeat that its task was cancelled
MISS_LIMIT: Final = 10
CRASHES_MAX: Final = 5  # lapsed leases that their workers did not reclaim


def define_queues(store: Tessera, names: Iterable[str], **settings: Any) -> None:
    """Create the missing queues with `settings`, and make all count lapsed leases apart from failures."""
    existing = {queue.name: queue for queue in store.queues()}
    for name in names:
        queue = existing.get(name) or _create(store, name, settings)
        if not queue.max_crashes:
            with suppress(Forbidden, ScopeDenied):  # not an admin key
                store.define_queue(name, max_crashes=CRASHES_MAX)


def _create(store: Tessera, name: str, settings: dict[str, Any]) -> QueueConfig:
    try:
        return store.define_queue(
            name,
            lease_seconds=LEASE_SECONDS,
            heartbeat_seconds=HEARTBEAT_SECONDS,
            miss_limit=MISS_LIMIT,
            **settings,
        )
    except (Forbidden, ScopeDenied):
        raise InvalidRequest(
            f"cannot find or create the queue {name} with this API key. Run `tessera up` once with"
            " an admin key to create the queue, or use a key that has access to it"
        ) from None
