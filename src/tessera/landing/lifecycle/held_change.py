"""The change whose task a worker holds. An agent's worker and the merge worker both start with `hold`.

One task passes through all phases and rounds, and keeps their questions. An answer applies only to the phase
that asked for it, so `hold` hides the earlier ones from the context.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from tessera.changes.events import AnyEvent
from tessera.changes.models import Advanced, StoredChange
from tessera.queue.models import Input, Lease
from tessera.worker.outcomes import HandOn

if TYPE_CHECKING:
    from tessera.changes.change import Change
    from tessera.client.asynchronous import AsyncTessera
    from tessera.worker import Context

_held: Final[WeakKeyDictionary[Context, StoredChange]] = WeakKeyDictionary()


def hold(context: Context) -> StoredChange:
    """Read the change of a task that was just claimed, and limit the context to its current phase."""
    found = context.store.code_change(context.lease.task_id, any_queue=True)
    handover = context.handover
    questions = [each for each in handover.questions if each.asked_at >= found.change.since]
    context.handover = replace(handover, questions=questions)
    _held[context] = found
    return found


def held(context: Context) -> StoredChange:
    """Return the change that `hold` has read, with its task and its earlier rounds."""
    return _held[context]


def change_of(context: Context) -> Change:
    """Return the state of the change that `hold` has read. It stays the same while the lease lasts."""
    return _held[context].change


def is_retry_of_phase(context: Context) -> bool:
    """Return True if the leased task is a retry of one that ended in the current phase and round."""
    found = _held[context]
    return found.task.requeued_from is not None and found.task.created_at >= found.change.since


def inputs_of(lease: Lease, change: Change) -> list[Input]:
    """Return the answers that the task has received in its current phase."""
    return [each for each in lease.inputs if each.park > change.parks_before]


def report(event: AnyEvent, output: Any = None, then: Callable[[], object] = lambda: None) -> HandOn:
    """Return the handler's outcome that applies `event`, which ends the lease, and calls `then`.

    `output` is the agent's.
    """

    async def apply(store: AsyncTessera, task_id: str, token: int) -> Advanced:
        advanced = await store.advance_code_change(task_id, event, fencing_token=token, output=output)
        await asyncio.to_thread(then)
        return advanced

    return HandOn(apply, event, output)
