"""Views of queues and their backlogs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Shown


def _queue(answer: models.QueueConfig) -> Shown:
    return _queues(models.Queues([answer], next=None))


def _backlog(answer: models.Backlog) -> Shown:
    row = (answer.queue, answer.ready, answer.leased, answer.waiting, answer.parked, answer.held_back)
    return text_layout.table("queue, ready, leased, waiting, parked, held back", [row], none="")


def _queues(answer: models.Queues) -> Shown:
    rows = (
        (
            q.name,
            "paused" if q.paused else "open",
            f"{q.heartbeat_seconds} s",
            q.miss_limit,
            f"{q.lease_seconds} s",
            q.max_attempts,
            f"{q.backoff_base_seconds} to {q.backoff_cap_seconds} s",
            q.weight,
        )
        for q in answer.queues
    )
    columns = "queue, state, heartbeat, misses, lease, attempts, backoff, weight"
    return text_layout.table(columns, rows, none="Nothing here. Make a queue: tessera queues define NAME")


VIEWS: Final[Mapping[type[Any], Callable[[Any], Shown]]] = {
    models.QueueConfig: _queue,
    models.Backlog: _backlog,
    models.Queues: _queues,
}
