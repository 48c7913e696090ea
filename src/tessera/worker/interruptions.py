"""Hold back a claimed task if the user has interrupted its agent, and has not decided since.

An interruption leaves a question on the task, marked with `INTERRUPTED_AT`. While that is unanswered, the
task *parks*: it gives up its lease and waits for the answer. The *handover* lists the task's recent
questions.
"""

from __future__ import annotations

from typing import Final

import msgspec

from tessera.core.errors import Forbidden, NotFound, RateLimited, ScopeDenied, Unavailable
from tessera.core.purposes import INTERRUPTED_AT
from tessera.library import Tessera
from tessera.queue.models import Lease
from tessera.worker.outcomes import Park, Release

POSTPONE_SECONDS: Final = 5


def check(store: Tessera, lease: Lease) -> Park | Release | None:
    """Return how to hold back a task, or None if it may start."""
    try:
        handover = lease.handover or store.handover(lease.task_id)
    except (Forbidden, NotFound, ScopeDenied):  # the API key may claim the task, but not read it
        return None
    except (Unavailable, RateLimited):
        return Release(POSTPONE_SECONDS, reason="its questions could not be read")
    interruptions = [question for question in handover.questions if INTERRUPTED_AT in question.subject]
    if not interruptions or interruptions[-1].answered_at:
        return None
    return Park(
        interruptions[-1].question, input_schema={}, purpose="session", subject=interruptions[-1].subject
    )


def hold_back(store: Tessera, lease: Lease) -> bool:
    """End the lease of a task that may not start, and return True if that was necessary."""
    match outcome := check(store, lease):
        case Park():
            store.park(lease.task_id, lease.fencing_token, **msgspec.structs.asdict(outcome))
        case Release(delay_seconds):
            store.release(lease.task_id, lease.fencing_token, delay_seconds)
    return outcome is not None
