"""Decide whether a task that delivered nothing counts as finished, or needs a person's acceptance.

This runs in the *landing*, the task that would merge the agent's branch. It asks the person, and reads the
answer in its next attempt. A task's `brief` is its input, in which `returned` is set if the work has been
sent back to an agent before.

Why: docs/decisions/coding-agents.md#a-task-that-delivers-nothing-needs-acceptance
"""

from __future__ import annotations

from typing import Any, Final

from tessera.changes import acceptance
from tessera.changes.calls import call_in
from tessera.changes.stored import MERGES_BASE, Accepted, Refused
from tessera.core.text.safe_text import shortened
from tessera.landing.lifecycle import resolution, team_tasks
from tessera.landing.lifecycle.outcomes import NeedsApproval
from tessera.landing.lifecycle.work import split_brief
from tessera.library import Tessera
from tessera.queue.models import TaskView
from tessera.worker import Context

MESSAGE_CHARS_MAX: Final = 1_200


def is_empty(output: Any) -> bool:
    """Return True if an agent's output has no commit, or only commits that leave every file as it was.

    An output without a commit or an `outcome` is from a release that accepted all such tasks.
    """
    if isinstance(output, dict) and output.get(MERGES_BASE):
        return False
    match output:
        case {"answer": _, "branch": None, "outcome": _} | {"commit": _, "base": _, "files": []}:
            return True
    return False


def is_exempt(store: Tessera, task: TaskView, *, has_diff: bool = False) -> bool:
    """Return True if `task` need not deliver anything.

    That holds for a report, if subtasks did the work, and if the agent's exit decides and no round had
    a diff. It also holds for a lead's change without a diff, because the lead is told so.
    """
    brief, returned = split_brief(task.brief)
    if isinstance(brief, dict) and brief.get(acceptance.REPORT) is True:
        return True
    if call_in(brief).change and not has_diff:
        return True
    saved = store.handover(task.task_id).checkpoint
    had_diff = has_diff or (returned and returned.branch)
    if not had_diff and isinstance(saved, dict) and saved.get("exit_decides"):
        return True
    return not returned and bool(
        resolution.final_landing(store, resolution.Dependency(task.task_id, resolution.State.DONE, task))
    )


def decide(
    context: Context, task: TaskView, title: str, output: Any, what: str = ""
) -> Accepted | Refused | NeedsApproval:
    """Return the outcome of the current landing, whose `task` changed nothing, or only `what`."""
    if is_exempt(context.store, task, has_diff=not is_empty(output)):
        return Accepted(None)  # no person had to accept it
    for question in team_tasks.own_questions(context, "acceptance"):
        if question.answer == acceptance.ACCEPT:
            return Accepted(question.answered_by or "the store's owner")
        if question.answer == acceptance.REFUSE:
            return Refused(
                output.get("branch") or "",
                f"it changed {'too little' if what else 'nothing'}, and a person has refused that",
            )
    task_id = team_tasks.attempts_of(task)[0]
    text = describe(title, output, what)
    notice = f"needs acceptance: {shortened(title, 100)}: {acceptance.command_for(task_id)}"
    return NeedsApproval(text, "acceptance", {"task": task_id}, acceptance.ANSWER_SCHEMA, notice)


def describe(title: str, output: Any, what: str = "") -> str:
    """Say that a task changed `what`, by default nothing, and quote the end of the agent's message."""
    message = str(output.get("answer") or "").strip() or "(none)"
    end = f"{'…' if len(message) > MESSAGE_CHARS_MAX else ''}{message[-MESSAGE_CHARS_MAX:]}"
    nothing = "nothing" if is_empty(output) else "nothing that the target branch does not already have"
    return f'"{shortened(title, 100)}" changed {what or nothing}. The agent\'s final message:\n{end}'
