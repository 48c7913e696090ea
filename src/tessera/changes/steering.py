"""Act on a change for a person or a lead: send its agent a message, ask for another round, retry or stop it.

A message is a note of the kind `message`. An agent's tools cannot set a note's kind.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from tessera.changes import events
from tessera.changes.change import Ending, Phase
from tessera.changes.lookups import checkpoint_of, find_change, newest_change
from tessera.changes.models import StoredChange
from tessera.core.errors import InvalidRequest, InvalidState
from tessera.core.limits import NOTE_BYTES_MAX
from tessera.core.text import text_sizes

if TYPE_CHECKING:
    from tessera.library import Tessera


def tell(store: Tessera, task_id: str, text: str, name: str) -> str:
    """Send a message from the person `name`, and return a sentence about when the agent receives it.

    Raise `InvalidState` if no agent will read it.
    """
    found = newest_change(store, task_id)
    delivery(found)  # raises if no agent will read the message
    store.note(checked(text), found.task.task_id, worker=name, kind="message")
    # A worker saves its result and then checks for messages. With the opposite order here, one of the two
    # always notices the other.
    return delivery(store.code_change(found.task.task_id))


def delivery(found: StoredChange) -> str:
    """Return a sentence about when an agent receives a message. Raise `InvalidState` if none will."""
    task = found.task
    saved: dict[str, Any] = found.checkpoint if isinstance(found.checkpoint, dict) else {}
    # The checkpoint shows whether the agent has already finished its part of the current attempt.
    is_finished = attempt_phase(saved) == "committed" and saved.get("failures") == task.failures
    if is_finished or found.has_ended or found.change.phase is not Phase.WORKING:
        task_id = found.change.change_id
        advice = f'To have the task done again with your comment: tessera retry {task_id} -m "COMMENT"'
        if has_open_pull_request(found):
            advice = "Comment on its pull request instead"
        raise InvalidState(
            f"no agent will read the message, because none works on {task_id} any more. {advice}"
        )
    if task.park_reason and task.state == "waiting":
        return "The agent receives it once the task's question is answered: tessera answer"
    running = "now" if saved.get("session") else "when its current run ends, at the latest"
    return f"The agent receives it {running if task.state == 'leased' else 'when the task runs'}."


def attempt_phase(checkpoint: Any) -> str | None:
    """Return the name of the phase in an agent's checkpoint, such as "working", or None if it has none."""
    phase = checkpoint.get("phase") if isinstance(checkpoint, dict) else None
    return phase.get("type") if isinstance(phase, dict) else None


def has_open_pull_request(found: StoredChange) -> bool:
    """Return True if an unfinished change has, or is about to get, a pull request."""
    returned = found.change.returned
    has_one = (returned and returned.pull_request) or checkpoint_of(found).pull_request
    return bool(has_one) and not found.has_ended


def redirect(store: Tessera, found: StoredChange, event: events.Redirected) -> str:
    """Start a further round of a change, and return the id of the task that has it.

    A delivered change gets a follow-up. A failed or cancelled one is retried, so that its dependents follow.

    Raises:
        InvalidState: The change cannot have another round, or has just begun one.
    """
    if has_open_pull_request(found):
        raise InvalidState(
            f"{found.change.change_id} has a pull request: comment on it, or push to its branch. To start"
            " over, close the pull request first"
        )
    has_stopped = found.task.state in ("dead", "cancelled")
    task_id = _requeued(store, found) if has_stopped else found.task.task_id
    return store.advance_code_change(task_id, event, round=found.change.round).task_id


def redo(store: Tessera, task_id: str, comment: str, name: str) -> str:
    """Give a change that no agent works on back to one, with a comment. Return the id of its task."""
    found = newest_change(store, task_id)
    comment = checked(comment)
    if found.change.phase is not Phase.WORKING or found.task.state == "done":
        why = f"{name} asks you to redo this task:\n\n{comment}"
        return redirect(store, found, events.Redirected(why))
    if not found.has_ended:
        raise InvalidState(
            f'{task_id} has not finished. To steer its agent: tessera tell {task_id} "MESSAGE"'
        )
    store.note(comment, found.task.task_id, worker=name, kind="message")
    return _requeued(store, found)


def retry(store: Tessera, task_id: str, advice: str, name: str) -> None:
    """Retry any failed or cancelled task. Unless `advice` is blank, its agent or worker receives it."""
    found = find_change(store, task_id)
    if found and advice.strip():
        redo(store, task_id, advice, name)
    elif found:
        _requeued(store, found)
    else:
        if advice.strip():
            store.note(checked(advice), task_id, worker=name)
        _requeue(store, task_id)


def stop(store: Tessera, task_id: str, ending: Ending, reason: str) -> bool:
    """Cancel a change, and record why. Return False if it has ended, or is just moving its target branch."""
    with suppress(InvalidState):
        store.advance_code_change(task_id, events.Stopped(ending, reason))
        return True
    return False


def checked(text: str) -> str:
    """Return `text` as a note stores it. Raise an error if it is empty or too long."""
    if not text.strip():
        raise InvalidRequest("the text is empty: describe what the agent should do")
    text_sizes.check_text_size(text, "text", NOTE_BYTES_MAX)
    return text.replace("\r\n", "\n").strip()


def _requeued(store: Tessera, found: StoredChange) -> str:
    if found.change.ending is Ending.DROPPED:
        raise InvalidState(
            f"{found.change.change_id} was dropped, because the user has picked another attempt. Continue"
            " that one, or delegate a new change"
        )
    return _requeue(store, found.task.task_id)


def _requeue(store: Tessera, task_id: str) -> str:
    result = store.requeue_tasks([task_id])  # keeps its dependencies, subtasks and locks
    if not result.requeued:
        raise InvalidState(result.passed_over[task_id])
    return result.requeued[task_id]
