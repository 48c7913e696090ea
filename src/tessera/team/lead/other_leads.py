"""Find the open work of a repository's other leads, and take over that of a lead that has exited.

A *lead* is an agent in the user's terminal that delegates tasks. The store lists each one's unfinished and
unread tasks. A *job* is the tasks with the same `ORIGIN` label, such as those of one conversation.

Why: docs/decisions/team.md#a-lead-takes-over-on-request
"""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property
from itertools import islice
from typing import Final

from tessera.core.errors import Forbidden, InvalidState
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items
from tessera.core.states import ENDED_STATES
from tessera.core.task_addresses import DEPTH, ORIGIN, recipient_of, sender_of, team_of
from tessera.models import SentTask, TaskView
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.lead.new_tasks import is_started
from tessera.team.lead.reports import Reports

SEARCHED_MAX: Final = 20_000  # tasks on all senders' lists
SHOWN_MAX: Final = 10
_HOW_TO_TAKE_OVER: Final = (
    "If the user wants you to continue the work of a lead that has exited, call status with one of its"
    " task_ids. You then get its results and questions, and can tell and cancel."
)


class OtherLeads:
    """What the other leads wait for, as of one tool call. The methods block."""

    def __init__(self, session: JoinedSession) -> None:
        self._session = session

    def overview(self) -> str:
        """Return a line for each of the most relevant tasks, or "" if there are none."""
        newest_first = self._tasks[::-1]
        shown = sorted(newest_first, key=_has_ended)[:SHOWN_MAX]
        if not shown:
            return ""
        reports = Reports(self._session)
        lines = ["Open work of other leads in this repository:"]
        for task in shown:
            state = "is running" if task.sender in self._running else "has exited"
            lines.append(f"{reports.in_one_line(task)} | its lead {task.sender} {state}")
        if more := len(self._tasks) - len(shown):
            lines.append(f"And {more:,} more, which the user can see with `tessera status`.")
        if any(task.sender not in self._running for task in shown):
            lines.append(_HOW_TO_TAKE_OVER)
        return "\n".join(lines)

    def listed(self, task_id: str) -> SentTask | None:
        """Return a task as it is now, if another lead waits for it."""
        return next((task for task in self._tasks if task.task_id == task_id), None)

    def running_lead(self, task_id: str) -> str | None:
        """Return the other lead that waits for a task, if it is running."""
        leads = (task.sender for task in self._tasks if task.task_id == task_id)
        return next((lead for lead in leads if lead in self._running), None)

    def abandoned(self, task: TaskView) -> list[str]:
        """Return the ids of the open tasks of the same job as `task`, if their lead has exited."""
        origin = (task.labels or {}).get(ORIGIN)
        if self.running_lead(task.task_id):
            return []
        job = (other for other in self._tasks if other.labels.get(ORIGIN) == origin)
        return [other.task_id for other in job if other.sender not in self._running][:PAGE_MAX]

    def may_continue(self, task: TaskView) -> bool:
        """Return True for a task of this repository whose lead has exited, even if it has read the result."""
        return self._is_relevant(task) and sender_of(task.labels) not in self._running

    @cached_property
    def _tasks(self) -> list[SentTask]:
        listed = islice(all_items(self._session.store().sent_tasks, limit=PAGE_MAX), SEARCHED_MAX)
        return [task for task in listed if task.sender != self._session.name and self._is_relevant(task)]

    @cached_property
    def _running(self) -> set[str]:
        return {agent.name for agent in self._session.roster.agents().running}

    @cached_property
    def _team(self) -> str | None:
        with suppress(Forbidden, InvalidState):  # this lead cannot start agents
            return team_of(self._session.starter.recipient(None))
        return None

    def _is_relevant(self, task: SentTask | TaskView) -> bool:
        """Return False for the parts of parts, and for other repositories' work in a shared store."""
        if (task.labels or {}).get(DEPTH) != "1":
            return False
        if is_started(task):
            return team_of(recipient_of(task.labels) or "") == self._team
        return task.queue in self._session.member.queues


def _has_ended(task: SentTask) -> bool:
    return task.state in ENDED_STATES
