"""Return a task that an agent will not finish: with backoff at first, and then as a question to the user.

A plain release would wake the same agent for the same task, without end. Each decline leaves a note, which
informs the next agent and keeps the count in the store.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from tessera.core.credentials.redaction import redact
from tessera.core.errors import TesseraError
from tessera.core.text.safe_text import shortened
from tessera.mcp.tool_catalog import Execute, internal
from tessera.queue.models import Note
from tessera.team.joined.leases.held_lease import HeldLease

DELAYS_SECONDS: Final = (30, 120)  # after the first and second decline; the third asks the user
REASON_CHARS_MAX: Final = 500
NOTE_PREFIX: Final = "Returned this task to the queue: "
_UNCOUNTED_PREFIX: Final = "Released this task: "


async def decline(execute: Execute, held: HeldLease, reason: str, delay_seconds: float = 0) -> Any:
    """End the lease, and return the task. `delay_seconds` is the agent's own minimum for the backoff."""
    task_id = held.lease.task_id
    worker = held.lease.worker
    reason = shortened(redact(reason), REASON_CHARS_MAX)
    earlier = await _count(execute, task_id) % (len(DELAYS_SECONDS) + 1)  # an answer starts a new round
    if earlier < len(DELAYS_SECONDS):
        delay = max(delay_seconds, DELAYS_SECONDS[earlier])
        task = await held.run(internal("release"), {"delay_seconds": delay})
    else:
        question = (
            f"Agents returned task {task_id} unfinished {earlier + 1} times, most recently {worker}: "
            f"{reason} To queue it again, answer with advice for the next agent. Otherwise cancel it."
        )
        task = await held.run(internal("park"), {"reason": question})
    with suppress(TesseraError):  # the lease has ended, and a missing note only allows one more decline
        await execute(internal("note"), {"task_id": task_id, "worker": worker, "text": NOTE_PREFIX + reason})
    return task


async def return_after_limit(execute: Execute, held: HeldLease) -> None:
    """End the lease of an agent that has reached its usage limit. Another agent can take over immediately."""
    await held.run(internal("release"), {})
    await note_release(execute, held.lease.task_id, held.lease.worker, "its agent reached a usage limit.")


async def note_release(execute: Execute, task_id: str, worker: str | None, reason: object) -> None:
    """Record the reason, if any, for a release that is not a decline, such as one after a rate limit."""
    if reason:
        text = _UNCOUNTED_PREFIX + shortened(redact(str(reason)), REASON_CHARS_MAX)
        with suppress(TesseraError):  # the lease has ended
            await execute(internal("note"), {"task_id": task_id, "worker": worker, "text": text})


def last_reason(notes: Sequence[Note]) -> str:
    """Return the latest note on why a task was released, or an empty string."""
    prefixes = (NOTE_PREFIX, _UNCOUNTED_PREFIX)
    return next(
        (each.text for each in reversed(notes) if each.task_id and each.text.startswith(prefixes)), ""
    )


async def _count(execute: Execute, task_id: str) -> int:
    count = 0
    request = {"task_id": task_id}
    while True:
        page = await execute(internal("notes"), request)
        count += sum(note.text.startswith(NOTE_PREFIX) for note in page.notes)
        if page.next is None:
            return count
        request["after"] = page.next
