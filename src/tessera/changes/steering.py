"""Send a message to a task's agent, or have a finished task done again.

A message is a note of the kind `message`. An agent's tools cannot set a note's kind.

Each pass of an agent over a coding task is a *round*, and `Round.newest` finds the current one from any of
the task's ids. A *lead* is the agent that delegated the task, and keeps a list of those that it waits for.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from itertools import product
from typing import TYPE_CHECKING

from tessera.changes.calls import call_in
from tessera.changes.names import TEAM_QUEUES, Cause
from tessera.changes.rounds import UNFINISHED, Round
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, ScopeDenied, TesseraError
from tessera.core.limits import NOTE_BYTES_MAX, PAGE_MAX
from tessera.core.paging import all_items
from tessera.core.task_addresses import sender_of
from tessera.core.text import text_sizes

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
    delivery(current)  # raises if no agent will read the message
    store.note(checked(text), current.task.task_id, worker=name, kind="message")
    # A worker saves its result and then checks for messages. With the opposite order here, one of the two
    # always notices the other.
    return delivery(Round.newest(store, task_id))


def delivery(current: Round) -> str:
    """Return a sentence about when an agent receives a message. Raise `InvalidState` if none will."""
    task = current.task
    saved = current.checkpoint(current.task)
    # The checkpoint shows whether the agent has already finished its part of the current attempt.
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
    new_id = _redo(store, task_id, current, checked(comment), name)
    if current.last.state not in UNFINISHED and current.task.queue in TEAM_QUEUES:
        with suppress(TesseraError):  # the task is already queued
            _return_to_lead(Round.newest(store, new_id))
    return new_id


def retry(store: Tessera, task_id: str, advice: str, name: str) -> None:
    """Retry a failed or cancelled task, round or landing. Unless `advice` is blank, an agent receives it."""
    if advice.strip() and is_coding_task(store, task_id):
        redo(store, task_id, advice, name)
        return
    if advice.strip():
        store.note(checked(advice), task_id, worker=name)
    return_to_leads(store, [_requeued(store, task_id)])


def return_to_leads(store: Tessera, retries: Collection[str]) -> None:
    """Let leads wait again for their tasks whose later rounds or landings are among `retries`."""
    if not retries:
        return
    with suppress(TesseraError):  # the retry itself has succeeded
        queues = [config.name for config in store.queues() if config.name in TEAM_QUEUES]
        for queue, state in product(queues, UNFINISHED):
            for task in all_items(store.find_tasks, limit=PAGE_MAX, queue=queue, state=state):
                if task.task_id in retries:
                    _return_to_lead(Round.newest(store, task.task_id))


def _return_to_lead(current: Round) -> None:
    """Put a lead's task back on its list. The store does so only for a retry of the first round."""
    for task in (current.task, *reversed(current.earlier)):
        if (sender := sender_of(task.labels)) and call_in(task.brief).has_lead:
            with suppress(Forbidden, ScopeDenied):
                current.store.mark_sent_tasks(sender, [task.task_id], unread=True)
            return


def _redo(store: Tessera, task_id: str, current: Round, comment: str, name: str) -> str:
    if current.task.state == "done" or current.is_taken_over:
        why = f"{name} asks you to redo this task:\n\n{comment}"
        return current.start_next(Cause.REDO, why, current.unlanded_work()).task.task_id
    if current.task.state in UNFINISHED:
        current.end_earlier()  # an earlier call may have been interrupted
        raise InvalidState(
            f'{task_id} has not finished. To steer its agent: tessera tell {task_id} "MESSAGE"'
        )
    store.note(comment, current.task.task_id, worker=name, kind="message")
    return _requeued(store, current.task.task_id)


def _requeued(store: Tessera, task_id: str) -> str:
    result = store.requeue_tasks([task_id])  # keeps its dependencies, subtasks and locks
    if not result.requeued:
        raise InvalidState(result.passed_over[task_id])
    return result.requeued[task_id]


def checked(text: str) -> str:
    """Return `text` as a note stores it. Raise an error if it is empty or too long."""
    if not text.strip():
        raise InvalidRequest("the text is empty: describe what the agent should do")
    text_sizes.check_text_size(text, "text", NOTE_BYTES_MAX)
    return text.replace("\r\n", "\n").strip()
