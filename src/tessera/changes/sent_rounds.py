"""Show the tasks that an agent has sent with the state of their whole work, not just of their first result.

The store keeps a list of such tasks for each sender. A coding task is done once its agent has finished. But
its *landing*, the task that checks and merges the branch, may then fail, and a repair or a message may start
another *round* of work. The sender must see the newest of these.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from tessera.changes.chains import Chain, Status
from tessera.changes.lookups import chain_of
from tessera.changes.names import with_landings
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.names import TEAM_QUEUE
from tessera.core.states import ENDED_STATES
from tessera.core.task_addresses import RECIPIENT, recipient_of
from tessera.models import SentTask, TaskView

if TYPE_CHECKING:
    from tessera.library import Tessera

_ENDINGS: Final = {
    Status.LANDED: "done",
    Status.UNCHANGED: "done",
    Status.RETURNED: "done",
    Status.FAILED: "dead",
    Status.DISMISSED: "dead",
    Status.REJECTED: "cancelled",
    Status.CANCELLED: "cancelled",
}
_REJECTED: Final = "The work was rejected: "  # starts the reason, since a sent task has no such state


class Rounds:
    """Gives sent tasks the state of their newest round or landing. The methods block."""

    def __init__(self, store: Callable[[], Tessera]) -> None:
        self._store = store
        # The results for ended tasks, by task id and time of ending, so that polling does not read them
        # again.
        self._ended: dict[tuple[str, str], SentTask] = {}

    def forget(self) -> None:
        """Read the ended tasks again next time, because one may have been given another round."""
        self._ended = {}

    def follow(self, tasks: list[SentTask]) -> list[SentTask]:
        """Return the tasks as they are now. Each keeps its id."""
        coding_queues = cache(lambda: _coding_queues(self._store()))
        ended_before = self._ended
        self._ended = {}
        followed = []
        for task in tasks:
            key = task.task_id, task.since
            current = task
            if task.state in ENDED_STATES:
                current = ended_before.get(key) or (
                    self._newest(task) if task.queue in coding_queues() else task
                )
            if current.state in ENDED_STATES:
                self._ended[key] = current
            followed.append(current)
        return followed

    def _newest(self, task: SentTask) -> SentTask:
        store = self._store()
        try:
            chain = chain_of(store, task.task_id)
        except NotFound:  # retention has just removed it
            return task
        last = chain.last
        if last.task_id == task.task_id:
            return task
        state = sent_state(chain)
        open_questions = (
            None if state in ENDED_STATES else store.questions(last.task_id, open=True, limit=1).questions
        )
        labels = {key: value for key, value in task.labels.items() if key != RECIPIENT}
        return replace(
            task,
            queue=last.queue,
            labels=labels | ({RECIPIENT: recipient} if (recipient := recipient_of(last.labels)) else {}),
            state=state,
            wait_reason=last.wait_reason,
            worker=last.worker,
            since=max(last.updated_at, last.not_before or ""),
            question_id=open_questions[0].question_id if open_questions else None,
            question=open_questions[0].question if open_questions else None,
            reason=reason_of(chain),
        )


def started_as_now(store: Tessera, tasks: list[SentTask]) -> list[SentTask]:
    """Return sent tasks, of which those of started agents have the state of their work as a whole."""
    started = [task for task in tasks if task.queue == TEAM_QUEUE]
    current = {task.task_id: task for task in Rounds(lambda: store).follow(started)}
    return [current.get(task.task_id, task) for task in tasks]


def sent_state(chain: Chain[TaskView]) -> str:
    """Return the state in which a sender sees a task's work. Between two rounds, it counts as running."""
    return _ENDINGS.get(chain.status) or ("leased" if chain.last.state in ENDED_STATES else chain.last.state)


def reason_of(chain: Chain[TaskView]) -> str | None:
    """Return why the work was cancelled or rejected, or else its last error."""
    last = chain.last
    if chain.status is Status.REJECTED:
        return _REJECTED + chain.reason
    return last.cancel_reason if last.state == "cancelled" else chain.reason or last.last_error


def is_rejected(task: SentTask) -> bool:
    """Return True if `Rounds` has found that a person rejected a task's work."""
    return task.state == "cancelled" and (task.reason or "").startswith(_REJECTED)


def _coding_queues(store: Tessera) -> list[str]:
    """Return the queues whose tasks can have further rounds."""
    try:
        return with_landings({queue.name for queue in store.queues()})
    except (Forbidden, ScopeDenied):
        return []
