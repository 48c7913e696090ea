"""Views of queues and their backlogs."""

from __future__ import annotations

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.queue_names import ADD_A_TASK
from tessera.cli.common.text_layout import Renderable, view


@view
def _render_queue(answer: models.QueueConfig) -> Renderable:
    return _render_queues(models.Queues([answer], next=None))


@view
def _render_backlog(answer: models.Backlog) -> Renderable:
    ready = answer.ready - answer.suspended
    waiting = answer.waiting + answer.suspended
    row = (answer.queue, ready, answer.leased, waiting, answer.parked, answer.held_back)
    return text_layout.table(
        "queue, queued, running, waiting, to answer or paused, held back", [row], none=""
    )


def _state(queue: models.QueueConfig) -> str:
    from tessera.queue.state import queue_settings  # imported lazily, because it loads `storage`

    state = "paused" if queue.paused else "open"
    settings = (f"{name} {value}" for name, value in queue_settings.for_display(queue).items())
    return ", ".join([state, *settings])


@view
def _render_queues(answer: models.Queues) -> Renderable:
    rows = (
        (
            queue.name,
            _state(queue),
            f"{queue.heartbeat_seconds} s",
            queue.miss_limit,
            f"{queue.lease_seconds} s",
            queue.max_attempts,
            f"{queue.backoff_base_seconds} to {queue.backoff_cap_seconds} s",
            queue.weight,
        )
        for queue in answer.queues
    )
    columns = "queue, state, heartbeat, misses, lease, attempts, backoff, weight"
    return text_layout.table(columns, rows, none=f"No queues yet. {ADD_A_TASK}")
