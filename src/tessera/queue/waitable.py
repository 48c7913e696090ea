"""What may be waited out: work for a claim, the end of a task, more of a feed. Pure. (Contract §3.)"""

from __future__ import annotations

from typing import Any, Final

from tessera.core.models import Model
from tessera.core.states import ENDED_STATES
from tessera.queue.models import AskTask, Claim, Empty, TaskView
from tessera.records.models import FeedPage, PollFeed

FIELDS: Final = ("wait_seconds", "wait")  # of requests that may wait


def seconds(ask: Model) -> float:
    """For how long a request may wait; 0 for one that never does."""
    if isinstance(ask, Claim):
        return ask.wait_seconds
    return ask.wait if isinstance(ask, (AskTask, PollFeed)) else 0


def is_enough(answer: Any) -> bool:
    """Whether an answer is what was waited for."""
    match answer:
        case TaskView():
            return answer.state in ENDED_STATES
        case FeedPage():
            return bool(answer.items)
        case _:
            return not isinstance(answer, Empty)
