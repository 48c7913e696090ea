"""Leave an issue alone while it has a pull request that Tessera opened from another store.

That pull request is not adopted. The other team may still be running, and only its store knows which
comments, reviews and approvals the work has had.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from tessera.changes.stored import BRANCH_PREFIX
from tessera.core.times.timestamps import instant_us
from tessera.landing.issues import relay
from tessera.landing.issues.tasks import IssueTasks
from tessera.landing.lifecycle import origin, pull_request_state, tasks
from tessera.landing.pull_requests import texts
from tessera.library import Tessera
from tessera.repository.forges.model import Comment, Forge, PullRequest

_OTHER_TEAM_KEY: Final = "elsewhere"


@dataclass
class OtherTeams:
    """Finds other stores' pull requests. Each poll uses a new instance, which lists them at most once."""

    forge: Forge
    store: Tessera
    issue_tasks: IssueTasks

    def hold(self, number: int, comments: Sequence[Comment], ended: str | None) -> str | None:
        """Return why issue `number` needs no task, or None. `ended` is its last task in this store."""
        found = [pull for pull in self._open if self._is_for(pull, number)]
        own = self._own_branches(number, ended) if found else set()
        for pull in (each for each in found if each.branch not in own):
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
        name = BRANCH_PREFIX + self.issue_tasks.next_id(number, None)
        is_named = pull.branch.startswith(f"{name}-")
        return is_named or texts.begins_with(pull.body, f"{texts.CLOSES} #{number}")

    def _own_branches(self, number: int, ended: str | None) -> set[str]:
        """Return the pull request branches of the issue's earlier tasks, which a new task replaces."""
        store = self.store
        branches = set()
        task_id = None
        for _ in range((origin.generation_of(ended or "") or ("", 0))[1]):
            task_id = self.issue_tasks.next_id(number, task_id)
            chains = filter(
                None, (tasks.chain_of(store, each.task_id) for each in relay.family(store, task_id))
            )
            for landing in (each for chain in chains for each in chain.landings):
                if state := pull_request_state.read(store.handover(landing.task_id).checkpoint):
                    branches.add(state.record.branch)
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
