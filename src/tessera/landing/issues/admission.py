"""Create a task for each issue that has the label configured under `[forge.issues]`.

This is called admitting the issue. If an issue depends on other issues, their tasks are created first.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from tessera.landing.issues import status_comment, text
from tessera.landing.issues.other_teams import OtherTeams
from tessera.landing.issues.tasks import IssueTasks
from tessera.repository.forges.model import Forge, ForgeNotFound, Issue

DEPENDENCIES_MAX: Final = 100
_UNTRUSTED: Final = (
    "Agents only read text from people who may push to this repository. To start a task, one of them must"
    f" describe it in a comment that begins with `{text.ADOPT}`."
)


@dataclass(frozen=True)
class Decision:
    """The result of trying to create a task for an issue, with the status to post on the issue."""

    report: status_comment.Report
    is_admitted: bool = False
    awaited: tuple[int, ...] = ()  # the issues without a task that keep it from being admitted
    is_foreign: bool = False  # another store has its task, and so its status comment


@dataclass
class Admission:
    """Creates tasks for newly labelled issues. Each poll of the forge uses a new instance."""

    forge: Forge
    tasks: IssueTasks
    listed: Mapping[int, Issue]  # the open issues with the label
    active: dict[int, str]  # the ids of their tasks
    ended: Mapping[int, str]  # the ids of tasks from before an issue was closed or lost its label
    cleared: set[int]  # the listed issues that may be admitted now
    room: int  # how many more may be admitted
    others: OtherTeams | None  # None if the team uses no pull requests
    decisions: dict[int, Decision] = field(default_factory=dict)

    def consider(self, number: int, depth: int = 0) -> None:
        """Try to create tasks for issue `number` and its dependencies. Record results in `decisions`."""
        if number in self.cleared and self.room > 0 and depth <= DEPENDENCIES_MAX:
            self.cleared.remove(number)  # which also ends a cycle
            if decision := self._decide(self.listed[number], depth):
                self.decisions[number] = decision

    def _decide(self, issue: Issue, depth: int) -> Decision | None:
        comments = self.forge.comments(issue.number)
        if self.others and (why := self.others.hold(issue.number, comments, self.ended.get(issue.number))):
            return Decision(status_comment.Report(why), is_foreign=True)
        described = text.read(self.forge, issue, comments)
        if described is None:
            return Decision(status_comment.Report(_UNTRUSTED))
        local, foreign = self._open_dependencies(issue.number, described.depends_on)
        for other in local:
            self.consider(other, depth + 1)
        if self.room <= 0:
            return None
        waiting = status_comment.waiting_for([*(f"#{other}" for other in local), *foreign])
        awaited = tuple(other for other in local if other not in self.active)
        if awaited or foreign or len(local) > DEPENDENCIES_MAX:
            return Decision(status_comment.Report(waiting), awaited=awaited)
        marker = status_comment.read(self.forge, comments)
        task_id = self.tasks.next_id(issue.number, self.ended.get(issue.number))
        while not self.tasks.enqueue(task_id, issue, described, [self.active[other] for other in local]):
            if marker and marker.task_id == task_id and not marker.has_ended:
                removed = f"The task has ended and is no longer stored. {status_comment.RESTART}"
                return Decision(status_comment.Report(removed, task_id))
            task_id = self.tasks.next_id(issue.number, task_id)
        self.active[issue.number] = task_id
        self.room -= 1
        return Decision(
            status_comment.Report(waiting if local else status_comment.QUEUED, task_id), is_admitted=True
        )

    def _open_dependencies(self, number: int, named: tuple[int, ...]) -> tuple[list[int], list[str]]:
        """Return an issue's open dependencies as `(local, foreign)`.

        `local` has issue numbers in this repository. `foreign` has `OWNER/NAME#NUMBER` references to other
        repositories.
        """
        local = set()
        foreign = []
        for link in self.forge.blocked_by(number):
            if link.is_open and link.repository.casefold() == self.forge.repository.casefold():
                local.add(link.number)
            elif link.is_open:
                foreign.append(f"{link.repository}#{link.number}")
        for other in set(named) - local - {number}:
            issue = self.listed.get(other) or read_issue(self.forge, other)
            if issue and issue.is_open:
                local.add(other)
        return sorted(local), foreign


def read_issue(forge: Forge, number: int) -> Issue | None:
    """Return an issue, or None if it does not exist."""
    try:
        return forge.issue(number)
    except ForgeNotFound:
        return None
