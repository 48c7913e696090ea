"""Cancel a coding task at any stage, along with its subtasks.

One coding task is stored as several tasks. Each *round* has a task for the agent, followed by a *landing*,
which checks and merges the agent's branch. The user may name any of them, so `Canceller` finds the one that
is unfinished and cancels that.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec.structs import replace

from tessera.changes.names import LANDING_QUEUE_SUFFIX, round_of, with_landings
from tessera.changes.rounds import UNFINISHED, Round
from tessera.core.errors import Forbidden, InvalidState, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX
from tessera.core.names import LANDING_KIND
from tessera.core.paging import all_pages
from tessera.core.states import state_word
from tessera.models import CancelledTasks, FoundTask, TaskView
from tessera.queue import cancel

if TYPE_CHECKING:
    from tessera.library import Tessera


class Canceller:
    """Cancels tasks by any of their ids. A task that is not a coding agent's is cancelled as usual.

    Attributes:
        may_land: The tasks whose unfinished work `cancel_many` could not stop for certain.
    """

    def __init__(self, store: Tessera, reason: str) -> None:
        self._store = store
        self._reason = reason
        coding_queues: list[str] = []
        with suppress(Forbidden, ScopeDenied):  # the key may still cancel
            coding_queues = with_landings({queue.name for queue in store.queues()})
        self._queues = {name + suffix for name in coding_queues for suffix in ("", LANDING_QUEUE_SUFFIX)}
        self.may_land: list[str] = []

    def cancel(self, task_id: str) -> TaskView:
        """Cancel a task, and return the stored task that was stopped first.

        Raises:
            InvalidState: The task has already ended, or its work is landing.
        """
        if not self._is_coding_task(task_id):
            return self._store.cancel(task_id, self._reason)
        stopped = self._stop(task_id, lambda stored_id: self._store.cancel(stored_id, self._reason))
        if not stopped:
            raise InvalidState(self._describe_end(task_id))
        return self._store.task(stopped[0])

    def cancel_many(self, task_ids: Sequence[str], change_id: str | None = None) -> CancelledTasks:
        """Cancel tasks as one change that can be undone, and return the result for each given id."""
        result = self._store.cancel_tasks(task_ids, self._reason, change_id=change_id)
        descendants = result.descendants

        def cancel_stored(task_id: str) -> None:
            nonlocal descendants
            part = self._store.cancel_tasks([task_id], self._reason, change_id=result.change_id)
            descendants += part.descendants
            if part.passed_over:
                raise InvalidState(part.passed_over[task_id])

        skip_reasons = result.passed_over
        for task_id in filter(self._is_coding_task, dict.fromkeys(task_ids)):
            try:
                if self._stop(task_id, cancel_stored):
                    skip_reasons.pop(task_id, None)
                elif task_id in skip_reasons:
                    skip_reasons[task_id] = self._describe_end(task_id)
            except InvalidState as error:
                skip_reasons[task_id] = error.detail
                self.may_land.append(task_id)
        cancelled = [task_id for task_id in dict.fromkeys(task_ids) if task_id not in skip_reasons]
        return replace(result, cancelled=cancelled, descendants=descendants, passed_over=skip_reasons)

    def continued_tasks(self) -> dict[str, str]:
        """Map each done task whose work continues to its unfinished round or landing, by their ids."""
        continued = {}
        for task_id in filter(self._is_coding_task, self._later_stages()):
            current = Round.newest(self._store, task_id)
            done = [task for task in (*current.earlier, current.task) if task.state == "done"]
            if done:
                continued[done[0].task_id] = current.last.task_id
        return continued

    def _later_stages(self) -> Iterator[str]:
        """Yield the ids of the unfinished landings and later rounds."""
        for queue in sorted(self._queues):
            for state in UNFINISHED:
                for page in all_pages(self._store.find_tasks, limit=PAGE_MAX, queue=queue, state=state):
                    yield from (task.task_id for task in page.tasks if _is_later_stage(task))

    def _is_coding_task(self, task_id: str) -> bool:
        with suppress(Forbidden, InvalidState, NotFound, ScopeDenied):  # the store's operation reports these
            if self._queues and self._store.task(task_id).queue in self._queues:
                return bool(Round.newest(self._store, task_id))
        return False

    def _stop(self, task_id: str, cancel_stored: Callable[[str], object]) -> list[str]:
        """Cancel what is unfinished of a task and its subtasks, and return the ids of those stored tasks.

        If a part cannot be stopped, raise `InvalidState` after stopping the others.
        """
        stopped: list[str] = []
        errors: list[InvalidState] = []
        todo = [task_id]
        while todo:
            part_id = todo.pop()
            current = Round.newest(self._store, part_id)
            try:
                while current.last.state in UNFINISHED:
                    if self._stop_stage(current.last, cancel_stored):
                        stopped.append(current.last.task_id)
                    current = Round.newest(self._store, part_id)  # the next stage may just have begun
                _require_no_move(current)
            except InvalidState as error:
                errors.append(error)
            children = {child for task in (*current.earlier, current.task) for child in task.children}
            todo += filter(self._is_coding_task, sorted(children))
        if errors:
            raise errors[0]
        return stopped

    def _stop_stage(self, task: TaskView, cancel_stored: Callable[[str], object]) -> bool:
        """Cancel one round or landing. Return False if it has just ended."""
        try:
            cancel_stored(task.task_id)
        except InvalidState:
            if self._store.task(task.task_id).state in UNFINISHED:
                raise
            return False
        return True

    def _describe_end(self, task_id: str) -> str:
        current = Round.newest(self._store, task_id)
        ended = f"the task is already {state_word(current.last.state)}"
        commit = current.output(current.last).get("landed")
        return f"{ended}, and has landed as commit {commit[:12]}" if commit else ended


def _is_later_stage(task: FoundTask) -> bool:
    """Return True for a landing, and for an agent's task in any round but the first."""
    return task.kind == LANDING_KIND or round_of(task.original_id or task.task_id)[0] > 0


def _require_no_move(current: Round) -> None:
    """Raise `InvalidState` if a cancelled landing was interrupted while it moved the target branch."""
    landing = current.last
    if landing.kind != LANDING_KIND or landing.state != "cancelled":
        return
    if move := cancel.move_in(current.checkpoint(landing)):
        raise InvalidState(
            "it is now cancelled, but an interrupted attempt may already have landed it."
            f" To find out: git fetch; git branch --all --contains {move.commit[:12]}"
        )
