"""Maintain the single comment on an issue that shows the status of the issue's task.

The comment may be public, so whatever it quotes is short and redacted. Questions and failures get their own
comments, from `conversation`.

The *forge* is the service that hosts the issue, such as GitHub. Work *lands* when it is merged into the
target branch.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from tessera.changes import acceptance, problems
from tessera.changes.change import Ending, Phase
from tessera.changes.lookups import find_change
from tessera.changes.models import StoredChange
from tessera.changes.state import Status
from tessera.changes.stored import waiting_text
from tessera.landing.issues.issue_tasks import IssueTask
from tessera.landing.lifecycle import delivery
from tessera.landing.lifecycle.origin import origin_in
from tessera.landing.lifecycle.pull_request_state import link_of
from tessera.landing.pull_requests import texts
from tessera.library import Tessera
from tessera.repository.forges.model import Comment, Forge, ForgeNotFound

RESTART: Final = "To start over, remove the label, wait for this comment to change, and add the label again."
EDIT_IGNORED: Final = f"\n\nThe issue has a new dependency, but its task cannot wait for that. {RESTART}"
PAUSED: Final = (
    "Paused, because the label is gone or many issues were withdrawn together. Undo that to continue, or"
    " confirm the cancellation in Tessera: `tessera status` shows how."
)
QUEUED: Final = "Queued."
_MARKER: Final = re.compile(r"<!-- tessera status(?: task=(\S+))?( ended)? -->")


@dataclass(frozen=True)
class Report:
    """The content of the comment that Tessera posts on an issue to show the status of its task."""

    text: str
    task_id: str | None = None
    has_ended: bool = False  # the issue was closed or lost its label

    @property
    def body(self) -> str:
        """This report as Markdown, starting with an HTML comment that identifies it as Tessera's."""
        fields = (f" task={self.task_id}" if self.task_id else "") + (" ended" if self.has_ended else "")
        footer = f"\n\nTask `{self.task_id}`" if self.task_id else ""
        return f"<!-- tessera status{fields} -->\n**Tessera:** {texts.inert(self.text)}{footer}"


def read(forge: Forge, comments: Sequence[Comment]) -> Report | None:
    """Find Tessera's status comment among an issue's `comments`, and parse its hidden metadata.

    Only `task_id` and `has_ended` are set in the result. Return None if there is no status comment.
    """
    for comment in _own(forge, comments):
        if marker := _MARKER.match(comment.body):
            return Report(text="", task_id=marker[1], has_ended=bool(marker[2]))
    return None


def write(forge: Forge, number: int, report: Report) -> None:
    """Create or update the status comment. Delete duplicates, which a delayed request can create."""
    existing = _own(forge, forge.comments(number))
    if not existing:
        forge.add_comment(number, report.body)
    elif existing[0].body.replace("\r\n", "\n").strip() != report.body:
        forge.edit_comment(existing[0].id, report.body)
    for duplicate in existing[1:]:
        with suppress(ForgeNotFound):
            forge.delete_comment(duplicate.id)


def last_landed(store: Tessera, task: IssueTask) -> StoredChange | None:
    """Return the change with the last commit of a delivered task: its own, a follow-up or a subtask."""
    if task.current.task.state != "done":
        return None
    landed = [each for each in task.changes if each.change.ending is Ending.LANDED]
    if not landed:
        subtasks = list(delivery.subtasks(store, task.current.task))
        if all(each.task.state == "done" for each in subtasks):
            landed = [each for each in subtasks if each.change.ending is Ending.LANDED]
    return max(landed, key=lambda each: each.task.updated_at, default=None)


def describe(store: Tessera, issue_task: IssueTask) -> str:
    """Return the status of a task in a sentence or two."""
    task = issue_task.current
    current = task.task
    logs = f"`tessera logs {task.change_id}`"
    final = last_landed(store, issue_task)
    if final and (outcome := final.change.landed):
        where = "" if outcome.pushed_to else ", which has not been pushed"
        through = f", through {outcome.pull_request}" if outcome.pull_request else ""
        return f"Landed in `{outcome.into}` as {outcome.landed}{through}{where}."
    link = link_of(task.stored)
    on_url = f" on {link.url}" if link else ""
    match task.status:
        case Status.LANDED | Status.UNCHANGED | Status.KEPT:
            return f"The agent finished without changes. {logs} shows its answer. {RESTART}"
        case Status.CANCELLED | Status.DISMISSED:
            return f"The task was {task.status}. {RESTART}"
        case Status.FAILED:
            return f"The task failed{on_url}. {logs} shows why. `tessera retry {task.change_id}` tries again."
        case Status.REJECTED:
            reopen = "To continue, reopen the pull request. " if link else ""
            return f"This work will not land:\n\n{texts.quotation(task.reason)}\n\n{reopen}{RESTART}"
        case Status.BLOCKED if task.blockage:
            return "The task is blocked, because a task that it needs has failed."
        case Status.BLOCKED:
            _, problem = problems.description_in(task.reason)
            return f"The task is blocked:\n\n{texts.quotation(problem)}"
    if current.wait_reason == "input":
        for question in store.questions(current.task_id, open=True).questions:
            if task_id := acceptance.task_of(question.purpose, question.subject):
                return (
                    f"The agent changed nothing of substance. {logs} shows its answer."
                    " Issues that depend on this one wait"
                    f" until it is closed, or accepted with `{acceptance.command_for(task_id)}`."
                )
        return f"Waiting for an answer{on_url}."
    if link and link.waiting_for:
        return f"The pull request {link.url} is {waiting_text(link.waiting_for, link.detail)}."
    if task.change.phase is Phase.LANDING:
        return "The agent has finished, and its work is being checked."
    if awaited := _awaited_by(store, current.depends_on):
        return waiting_for(awaited)
    return "An agent is working on this." if current.attempts or len(task.task_ids) > 1 else QUEUED


def waiting_for(issues: Sequence[str]) -> str:
    """Return a status such as "Waiting for #3, #7." for an issue that depends on `issues`."""
    return f"Waiting for {', '.join(issues)}."


def _awaited_by(store: Tessera, depends_on: Sequence[str]) -> list[str]:
    """Return the issues that a task with these dependencies is still waiting for, such as `["#12"]`."""
    dependencies = (find_change(store, needed_id) for needed_id in depends_on)
    origins = (origin_in(each.task.brief) for each in dependencies if each and not each.has_ended)
    return [f"#{origin.number}" for origin in origins if origin]


def _own(forge: Forge, comments: Sequence[Comment]) -> list[Comment]:
    """Return Tessera's status comments, whether posted by this account or another trusted account.

    Look-alike comments from untrusted accounts are ignored.
    """
    marked = [comment for comment in comments if _MARKER.match(comment.body)]
    return [each for each in marked if forge.is_own_account(each.author) or forge.is_trusted(each.author)]
