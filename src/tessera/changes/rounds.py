"""Read the newest round of a user's coding task, and start another one on a person's behalf.

A *round* is one pass of an agent over the work: the agent's task, and then its *landing*, the task that
checks and merges the branch. A later round has the reason for it, and the work so far, in its input (`brief`)
under the key `RETURNED`. A *lead* is the agent that the user talks to, which delegates such tasks.

The CLI and the web UI both use this module, so it needs no repository.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from tessera.changes.calls import call_in
from tessera.changes.lookups import output_of, steps_of
from tessera.changes.names import (
    CONTINUED,
    DROPPED,
    LANDING_QUEUE_SUFFIX,
    RETURNED,
    WORK_FIELDS,
    Cause,
    derived_id,
)
from tessera.core.errors import InvalidState
from tessera.core.names import CALL_KIND
from tessera.core.task_addresses import recipient_of, shown_labels
from tessera.queue.models import TaskView

if TYPE_CHECKING:
    from tessera.library import Tessera

UNFINISHED: Final = ("ready", "leased", "waiting")
UNKNOWN_COMMIT: Final = "0" * 40  # the worker uses the tip of the branch, if there is a branch
AUTHOR: Final = "author"  # in the output of a lead's change: the recipient that stands for its agent
_WORK: Final = (*WORK_FIELDS, "failed")


@dataclass(frozen=True)
class Round:
    """The newest round of a user's task.

    Attributes:
        task: The agent's task.
        last: The round's landing if the agent is done and there is one, or else `task`.
        earlier: The tasks and landings before `task`.
        returned: Why this round was started and with which work. Empty for the first round.
    """

    store: Tessera
    task: TaskView
    last: TaskView
    earlier: list[TaskView]
    returned: dict[str, Any]

    @classmethod
    def newest(cls, store: Tessera, task_id: str) -> Round:
        """Read the round, given any of the task's ids. Raise `InvalidState` if it is not a coding task."""
        steps = steps_of(lambda name, follow: store.task(name, follow=follow), store.task(task_id).task_id)
        # The last of the agent's tasks, or else the first step.
        index = max(number for number, step in enumerate(steps) if step.role != "landing" or number == 0)
        task = steps[index].task
        earlier = [step.task for step in steps[:index]]
        last = steps[-1].task if task.state == "done" else task
        newest = cls(store, task, last, earlier, _fields(_fields(task.brief).get(RETURNED)))
        # A coding task has an agent's checkpoint, is a later round, or is in a queue that has a merge queue.
        if not {"worktree", "program"} <= newest.checkpoint(task).keys() and not any(
            newest.returned or queue.name == task.queue + LANDING_QUEUE_SUFFIX for queue in store.queues()
        ):
            advice = "Send it text with `tessera tell`, or run it again with `tessera retry` and no comment"
            raise InvalidState(f"{task_id} is not a coding agent's task. {advice}")
        return newest

    @property
    def original_id(self) -> str:
        """The id from which the ids of later rounds are derived."""
        return str(self.returned.get("task") or self.task.task_id)

    @property
    def is_taken_over(self) -> bool:
        """True if a person has the task's branch."""
        return self.task.state != "done" and self.returned.get("causes", [])[-1:] == [Cause.TAKE_OVER]

    @property
    def has_pull_request(self) -> bool:
        """True if the work has, or is about to get, a pull request."""
        return bool(self.returned.get("pull_request") or self.checkpoint(self.last).get("pull_request"))

    def checkpoint(self, task: TaskView) -> dict[str, Any]:
        """Read the fields of a task's current checkpoint."""
        return _fields(self.store.handover(task.task_id).checkpoint)

    def output(self, task: TaskView) -> dict[str, Any]:
        """Read the fields of a task's output. Empty unless the task is done."""
        return output_of(self.store, task.task_id)

    def unlanded_work(self) -> dict[str, Any]:
        """Return the branch and commit that the agent finished or was given, unless they have landed."""
        work = {"failed": self.returned.get("failed", [])} | (self.output(self.task) or self.returned)
        has_work = work.get("branch") and not self.output(self.last).get("landed")
        return {name: work[name] for name in _WORK if has_work and name in work}

    def start_next(
        self, cause: Cause, why: str, work: dict[str, Any], *, title: str = "", to: str = "", **changes: Any
    ) -> Round:
        """Start a round that continues from `work`, end this one, and return the new one.

        `title` replaces the task's title, `to` its recipient, and `changes` fields of its input.
        """
        store = self.store
        task = self.task
        round_number = self.returned.get("times", 0)
        if task.kind == CALL_KIND and cause is not Cause.RESUMED:
            raise InvalidState(
                f"{self.original_id} is part of the workflow {task.parent_id}, which decides what happens"
                " to its work. Steer it with `tessera tell`, or repeat the workflow with"
                " `tessera retry TASK --copy`"
            )
        if any(step.cancel_reason == DROPPED for step in (*self.earlier, self.last)):
            raise InvalidState(
                f"{self.original_id} was dropped, because another attempt has landed. Continue that one, or"
                " delegate a new change"
            )
        if self.has_pull_request and self.last.state != "done" and cause is not Cause.RESUMED:
            raise InvalidState(
                f"{self.original_id} has a pull request: comment on it, or push to its branch. To start"
                " over, close the pull request first"
            )
        # The new round needs the same locks (`alone`). A running task's worker reports them. Otherwise they
        # are recorded in the input of a landing, or of this round.
        held = (
            lease for worker in store.workers() for lease in worker.tasks if lease.task_id == task.task_id
        )
        landings = (step.brief for step in (*self.earlier, self.last) if step.queue != task.queue)
        recorded = next(landings, self.returned)
        locks = next((lease.alone for lease in held), recorded.get("alone", []))
        returned = {"branch": "", "commit": UNKNOWN_COMMIT, **work, "why": why, "alone": locks}
        returned["requests"] = [*self.returned.get("requests", ()), *([why] if cause is Cause.REDO else ())]
        routing = addressing(task, self.output(task))
        if to:
            routing["recipient"] = to
            returned["is_moved"] = True
        causes = [*self.returned.get("causes", ()), cause.value]
        # The new round comes first, so that dependents never see the task as cancelled.
        task_id = store.enqueue(
            queue=task.queue,
            kind="task" if task.kind == CALL_KIND else task.kind,  # no workflow waits for this round
            effect_class=task.effect_class,
            priority=task.priority,
            brief=task.brief
            | changes
            | {RETURNED: returned | {"times": round_number + 1, "task": self.original_id, "causes": causes}},
            task_id=derived_id(f"again{round_number + 1}", self.original_id),
            title=title or store.handover(task.task_id).title,
            alone=locks,
            **routing,
        )
        started = Round.newest(store, task_id)
        started.end_earlier()
        return started

    def end_earlier(self) -> None:
        """Cancel what is unfinished in earlier rounds, and dismiss what has failed there."""
        for task in reversed(self.earlier):
            with suppress(InvalidState):  # it has just ended
                if task.state in UNFINISHED:
                    self.store.cancel(task.task_id, CONTINUED.format(self.task.task_id))
                elif task.state == "dead":
                    self.store.dismiss_tasks([task.task_id])


def addressing(task: TaskView, output: dict[str, Any]) -> dict[str, Any]:
    """Return the arguments of `enqueue` that keep a task's labels, and a lead's task with its agent.

    A lead's task also stays behind earlier tasks.
    """
    labels = shown_labels(task.labels or {})
    if not call_in(task.brief).has_lead:
        return {"labels": labels}
    earlier = [] if task.state == "done" else task.depends_on
    recipient = output.get(AUTHOR) or recipient_of(task.labels)
    return {"recipient": recipient, "depends_on": earlier, "labels": labels}


def _fields(document: Any) -> dict[str, Any]:
    """Return a JSON document if it is an object, or else an empty one."""
    return document if isinstance(document, dict) else {}
