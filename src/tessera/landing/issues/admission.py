"""Create a task for each issue that has the label configured under `[forge.issues]`.

This is called admitting the issue. If an issue depends on other issues, their tasks are created first.

The *forge* is the service that hosts the repository, such as GitHub. `source` calls this module in each poll.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from tessera.changes.stored import BRANCH_PREFIX
from tessera.core.timestamps import instant_us
from tessera.landing.issues import relay, status_comment
from tessera.landing.issues.issue_tasks import ADOPT, IssueTasks, read_text
from tessera.landing.lifecycle import pull_request_state
from tessera.landing.pull_requests import texts
from tessera.library import Tessera
from tessera.repository.forges.model import Comment, Forge, ForgeNotFound, Issue, PullRequest

DEPENDENCIES_MAX: Final = 100
_UNTRUSTED: Final = (
    "Agents only read text from people who may push to this repository. To start a task, one of them must"
    f" describe it in a comment that begins with `{ADOPT}`."
)
_OTHER_TEAM_KEY: Final = "elsewhere"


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
    generations: Mapping[int, int]  # of the latest task of each issue that has had one
    admissible: set[int]  # the listed issues that may be admitted now
    room: int  # how many more may be admitted
    others: OtherTeams | None  # None if the team uses no pull requests
    decisions: dict[int, Decision] = field(default_factory=dict)

    def consider(self, number: int, depth: int = 0) -> None:
        """Try to create tasks for issue `number` and its dependencies. Record results in `decisions`."""
        if number in self.admissible and self.room > 0 and depth <= DEPENDENCIES_MAX:
            self.admissible.remove(number)  # which also ends a cycle
            if decision := self._decide(self.listed[number], depth):
                self.decisions[number] = decision

    def _decide(self, issue: Issue, depth: int) -> Decision | None:
        comments = self.forge.comments(issue.number)
        generation = self.generations.get(issue.number, 0) + 1
        if self.others and (why := self.others.hold(issue.number, comments, generation)):
            return Decision(status_comment.Report(why), is_foreign=True)
        task_text = read_text(self.forge, issue, comments)
        if task_text is None:
            return Decision(status_comment.Report(_UNTRUSTED))
        local_numbers, foreign_references = self._open_dependencies(issue.number, task_text.depends_on)
        for other in local_numbers:
            self.consider(other, depth + 1)
        if self.room <= 0:
            return None
        waiting = status_comment.waiting_for([*(f"#{other}" for other in local_numbers), *foreign_references])
        awaited = tuple(other for other in local_numbers if other not in self.active)
        if awaited or foreign_references or len(local_numbers) > DEPENDENCIES_MAX:
            return Decision(status_comment.Report(waiting), awaited=awaited)
        posted_status = status_comment.read(self.forge, comments)
        task_id = self.tasks.id_for(issue.number, generation)
        depends_on = [self.active[other] for other in local_numbers]
        while not self.tasks.enqueue(issue, generation, task_text, depends_on):
            if posted_status and posted_status.task_id == task_id and not posted_status.has_ended:
                removed = f"The task has ended and is no longer stored. {status_comment.RESTART}"
                return Decision(status_comment.Report(removed, task_id))
            generation += 1
            task_id = self.tasks.id_for(issue.number, generation)
        self.active[issue.number] = task_id
        self.room -= 1
        return Decision(
            status_comment.Report(waiting if local_numbers else status_comment.QUEUED, task_id),
            is_admitted=True,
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


@dataclass
class OtherTeams:
    """Finds other stores' pull requests. Each poll uses a new instance, which lists them at most once.

    An issue gets no task while it has a pull request that Tessera opened from another store. That pull
    request is not adopted. The other team may still be running, and only its store knows which comments,
    reviews and approvals the work has had.
    """

    forge: Forge
    store: Tessera
    issue_tasks: IssueTasks

    def hold(self, number: int, comments: Sequence[Comment], generation: int) -> str | None:
        """Return why issue `number` needs no task, or None. `generation` would be that task's."""
        pulls = [pull for pull in self._open if self._is_for(pull, number)]
        own_branches = self._own_branches(number, generation) if pulls else set()
        for pull in (each for each in pulls if each.branch not in own_branches):
            why = (
                f"Tessera has already opened {pull.url} for it, from another clone or store. Only the team"
                " there passes comments on to an agent. Otherwise merge that pull request yourself, or close"
                " it to have the issue done again."
            )
            if pull.number not in texts.ids_in(self.forge, comments, _OTHER_TEAM_KEY):
                text = f"No second task is started for this issue. {why}"
                texts.comment_once(self.forge, number, _OTHER_TEAM_KEY, pull.url, text, pull.number)
            return why
        return self._close_if_merged(number, comments)

    @cached_property
    def _open(self) -> list[PullRequest]:
        """Tessera's open pull requests. A stranger cannot push a branch, but can propose an existing one."""
        forge = self.forge
        return [
            pull
            for pull in forge.open_pull_requests()
            if pull.branch.startswith(BRANCH_PREFIX)
            # Only an App that the repository has installed can have that suffix.
            and (
                pull.author.endswith("[bot]")
                or forge.is_own_account(pull.author)
                or forge.is_trusted(pull.author)
            )
        ]

    def _is_for(self, pull: PullRequest, number: int) -> bool:
        return self._completes(pull, number) or texts.begins_with(pull.body, f"{texts.PART_OF} #{number}")

    def _completes(self, pull: PullRequest, number: int) -> bool:
        """Test both the branch and the description: a long name is cut, and people edit descriptions."""
        name = BRANCH_PREFIX + self.issue_tasks.id_for(number, 1)
        is_named = pull.branch.startswith(f"{name}-")
        return is_named or texts.begins_with(pull.body, f"{texts.CLOSES} #{number}")

    def _own_branches(self, number: int, generation: int) -> set[str]:
        """Return the pull request branches of the issue's earlier tasks, which a new task replaces."""
        branches = set()
        for earlier in range(1, generation):
            for member in relay.family(self.store, self.issue_tasks.id_for(number, earlier)):
                branches |= {state.record.branch for state in pull_request_state.all_states(member)}
        return branches

    def _close_if_merged(self, number: int, comments: Sequence[Comment]) -> str | None:
        """Close the issue if the pull request for which it waited was merged without closing it."""
        for pull in map(self.forge.pull_request, texts.ids_in(self.forge, comments, _OTHER_TEAM_KEY)):
            if pull.merged_at and self._completes(pull, number):
                reopened_at = self.forge.reopened_at(number)
                if reopened_at is None or instant_us(reopened_at) < instant_us(pull.merged_at):
                    self.forge.close_issue(number)
                    return f"{pull.url} was merged, so the issue is now closed."
        return None
