"""`Tessera` methods for changes: tasks for coding agents, which end when their work is delivered.

The class is a mixin of `Tessera`, whose `_call` runs the named operation with the given fields.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from tessera import models


class ChangeMethods:
    """The methods of `Tessera` that read and advance changes."""

    _call: Callable[..., Any]

    # Changes

    def code_change(self, task_id: str, *, any_queue: bool = False) -> models.StoredChange:
        """Get a coding agent's task with its phase, its commit, its ending and its rounds.

        Args:
            task_id: The id of the task, or of any of its retries.
            any_queue: Read the task as a change even if its queue lacks the setting `coding_agents`.

        Returns:
            The state in `change`, the newest `task`, and the `rounds`.

        Raises:
            NotFound: The task does not exist.
            InvalidState: The task is not one for a coding agent.
        """
        return self._call("code_change", task_id=task_id, any_queue=any_queue)

    def code_changes(
        self,
        queue: str | None = None,
        *,
        phase: str | None = None,
        unfinished: bool = False,
        task_ids: Iterable[str] | None = None,
        after: int = 0,
        limit: int = 100,
    ) -> models.Changes:
        """List one page of the tasks of coding agents, oldest first. A retried one appears once.

        Args:
            queue: Only the changes in this queue.
            phase: Only those in this phase: "working", "taken-over" or "landing".
            unfinished: Only those whose tasks have not ended.
            task_ids: Only the changes of these tasks, up to 1,000. Other ids are ignored.
            after: The `next` cursor of the previous page.
            limit: The maximum number of items per page, up to 1,000.

        Returns:
            The `changes`, without inputs and rounds, and the `next` cursor, which is None on the last page.

        Raises:
            NotFound: The queue does not exist.
        """
        return self._call(
            "code_changes",
            queue=queue,
            phase=phase,
            unfinished=unfinished,
            task_ids=None if task_ids is None else list(task_ids),
            after=after,
            limit=limit,
        )

    def advance_code_change(
        self,
        task_id: str,
        event: models.AnyEvent,
        fencing_token: int | None = None,
        output: Any = None,
        round: int | None = None,
    ) -> models.Advanced:
        """Apply an event to a change, which ends any lease of its task. A team does this itself.

        Args:
            task_id: The id of the change's task.
            event: What has happened, as one of the classes in `tessera.changes.events`.
            fencing_token: The token of the task's lease. The events of people need none.
            output: The agent's output, with `Submitted`.
            round: Reject the event unless the change is still in this round.

        Returns:
            The task that now has the change, its `state`, and a `receipt` if the change is delivered.

        Raises:
            NotFound: The task does not exist.
            InvalidState: The event cannot happen in the change's state.
            StaleLease: The lease has ended or the token is outdated.
        """
        return self._call(
            "advance_code_change",
            task_id=task_id,
            event=event,
            fencing_token=fencing_token,
            output=output,
            round=round,
        )

    def pick_attempt(self, task_id: str, fencing_token: int) -> models.Pick:
        """Ask which competing attempt the user has picked. The merge worker does this before it lands one.

        If it is the leased one, the pick is final, and approvals of the others are refused.

        Args:
            task_id: The id of the attempt's task.
            fencing_token: The token of the task's lease.

        Returns:
            The `change_id` of the attempt that may land.

        Raises:
            NotFound: The task does not exist.
            InvalidState: The task is not a competing attempt that is being landed.
            StaleLease: The lease has ended or the token is outdated.
        """
        return self._call("pick_attempt", task_id=task_id, fencing_token=fencing_token)
