"""Send a message to a task's agent, or have a finished task done again.

A message is a note of the kind `message`. An agent's tools cannot set a note's kind.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from tessera.core.errors import InvalidRequest, InvalidState, TesseraError
from tessera.core.limits import NOTE_BYTES_MAX
from tessera.core.text import text_sizes
from tessera.features.user_tasks.names import Cause
from tessera.library.user_tasks.rounds import UNFINISHED, Round

if TYPE_CHECKING:
    from tessera.library import Tessera


def is_coding_task(store: Tessera, task_id: str) -> bool:
    """Return True if a task is a coding agent's, so that a person's note on it is a message."""
    with suppress(TesseraError):
        return bool(Round.newest(store, task_id))
    return False


def tell(store: Tessera, task_id: str, text: str, name: str) -> str:
    """Send a message from the person `name`, and return a sentence about when the agent receives it.

    Raise `InvalidState` if no agent will read it.
    """
    current = Round.newest(store, task_id)
    delivery(current)
    store.note(checked(text), current.task.task_id, worker=name, kind="message")
    # A worker saves its result and then checks for messages. With the opposite order here, one of the two
    # always notices the other.
    return delivery(Round.newest(store, task_id))


def delivery(current: Round) -> str:
    """Return a sentence about when an agent receives a message. Raise `InvalidState` if none will."""
    task = current.task
    saved = current.checkpoint(current.task)
    is_finished = saved.get("finished") and saved.get("failures") == task.failures
    if is_finished or task.state not in UNFINISHED or current.is_taken_over:
        task_id = current.original_id
        advice = f'To have the task done again with your comment: tessera retry {task_id} -m "COMMENT"'
        if current.has_pull_request and current.last.state in UNFINISHED:
            advice = "Comment on its pull request instead"
        raise InvalidState(
            f"no agent will read the message, because none works on {task_id} any more. {advice}"
        )
    if task.park_reason and task.state == "waiting":
        return "The agent receives it once the task's question is answered: tessera answer"
    running = "now" if saved.get("session") else "when its current run ends, at the latest"
    return f"The agent receives it {running if task.state == 'leased' else 'when the task runs'}."


def redo(store: Tessera, task_id: str, comment: str, name: str) -> str:
    """Give an ended or taken-over task back to an agent with a comment. Return the id of the new task."""
    current = Round.newest(store, task_id)
    comment = checked(comment)
    if current.task.state == "done" or current.is_taken_over:
        why = f"{name} asks you to redo this task:\n\n{comment}"
        return current.start_next(Cause.REDO, why, current.unlanded_work()).task.task_id
    if current.task.state in UNFINISHED:
        current.end_earlier()  # an earlier call may have been interrupted
        raise InvalidState(
            f'{task_id} has not finished. To steer its agent: tessera tell {task_id} "MESSAGE"'
        )
    store.note(comment, current.task.task_id, worker=name, kind="message")
    result = store.requeue_tasks([current.task.task_id])  # keeps its dependencies, subtasks and locks
    if not result.requeued:
        raise InvalidState(result.passed_over[current.task.task_id])
    return result.requeued[current.task.task_id]


def checked(text: str) -> str:
    """Return `text` as a note stores it. Raise an error if it is empty or too long."""
    if not text.strip():
        raise InvalidRequest("the text is empty: describe what the agent should do")
    text_sizes.check_text_size(text, "text", NOTE_BYTES_MAX)
    return text.replace("\r\n", "\n").strip()
