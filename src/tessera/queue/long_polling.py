"""Long polling for requests that can wait: claims, task lookups and feed polls."""

from __future__ import annotations

from typing import Any, Final

from tessera.core.models import Model
from tessera.core.states import ENDED_STATES
from tessera.data.records.models import FeedPage, PollFeed
from tessera.queue.models import AskTask, Claim, Empty, TaskView

FIELDS: Final = ("wait_seconds", "wait")  # request fields that hold a wait time


def seconds(request: Model) -> float:
    """Return the number of seconds that a request may wait, or 0 if it cannot wait."""
    if isinstance(request, Claim):
        return request.wait_seconds
    return request.wait if isinstance(request, (AskTask, PollFeed)) else 0


def ends_wait(answer: Any) -> bool:
    """Return True if a long poll can stop: the response has a lease, a finished task or new feed items."""
    match answer:
        case TaskView():
            return answer.state in ENDED_STATES
        case FeedPage():
            return bool(answer.items)
        case _:
            return not isinstance(answer, Empty)
