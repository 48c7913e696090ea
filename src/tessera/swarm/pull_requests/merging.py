"""Merge a pull request, and clean up once it has been merged."""

from __future__ import annotations

import threading
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.swarm.blockers import Blocked, Kind
from tessera.swarm.config import Strategy
from tessera.swarm.forges.model import MergeRefused, PullRequest
from tessera.swarm.git import provenance
from tessera.swarm.landing.history import message_of
from tessera.swarm.lifecycle import tasks
from tessera.swarm.lifecycle.outcomes import Checked, Landed, Outcome, Postponed, Refused
from tessera.swarm.lifecycle.pull_request_state import Awaited
from tessera.swarm.pull_requests import feedback, texts
from tessera.swarm.pull_requests.visit import WATCHED_SECONDS_MAX, Visit
from tessera.swarm.runners.commit_message import with_trailers

WAKE_SECONDS: Final = 0.2
REFUSAL_BACKOFF: Final = 4  # each try may run the check
REFUSALS_COUNTED_MAX: Final = 10


class Merger:
    """Merges pull requests one at a time, because each merge invalidates the others' test results."""

    def __init__(self) -> None:
        self._turn = threading.Lock()

    def merge(self, visit: Visit, pull_request: PullRequest, if_refused: Awaited) -> Outcome | str | None:
        """Merge `pull_request` on the forge, after running the check command on a local trial merge.

        Args:
            if_refused: The status to show if the forge refuses the merge, such as "waiting for review".

        Returns:
            - None, if the pull request was merged.
            - The check's error text, if the check failed.
            - An `Outcome`, if the merge must be tried again later, as when the forge refuses it.
        """
        if visit.state.refusals and visit.now_us < (retry_at_us := _retry_at_us(visit)):
            return visit.wait(if_refused, retry_at_us)
        while not self._turn.acquire(timeout=WAKE_SECONDS):
            visit.context.check()
        try:
            return _merge(visit, pull_request, if_refused)
        finally:
            self._turn.release()


def _merge(visit: Visit, pull_request: PullRequest, if_refused: Awaited) -> Outcome | str | None:
    branches, state, head = visit.branches, visit.state, pull_request.head
    tip = branches.tip()
    merged = branches.updated(head, tip)
    if not isinstance(merged, str):
        return Postponed()  # the next lease reports the conflict
    checked = state.checked
    if why := visit.check(merged, tip):
        return why
    visit.save()
    if (state.checked != checked and branches.tip() != tip) or not tasks.is_held(visit.context):
        return Postponed()
    sources = [(provenance.SOURCE_TRAILER, commit) for commit in visit.sources]
    message = with_trailers(texts.without_actions(message_of(visit.candidate)), sources)
    try:
        visit.forge.merge(pull_request.number, head, _strategy(visit, head, tip), message)
    except MergeRefused as refusal:
        if refusal.is_behind and merged != head:
            if branches.push(merged, pull_request.branch, head):
                visit.set_head(merged)
            return Postponed()
        if not state.refusals:
            visit.services.say(f"{visit.candidate.title}: the forge does not allow the merge yet: {refusal}")
        state.refused_at, state.refusals = visit.now_us, min(state.refusals + 1, REFUSALS_COUNTED_MAX)
        return visit.wait(if_refused, _retry_at_us(visit))
    return None


def _retry_at_us(visit: Visit) -> int:
    seconds = visit.services.settings.poll_seconds * REFUSAL_BACKOFF**visit.state.refusals
    return visit.state.refused_at + int(min(seconds, WATCHED_SECONDS_MAX) * SECOND_US)


def _strategy(visit: Visit, head: str, tip: str) -> Strategy:
    """Return the strategy with which to merge the pull request, normally the configured one.

    "rebase" is replaced by "squash" if the branch has merge commits, because rebasing would drop their
    conflict resolutions.
    """
    repository = visit.services.repository
    strategy = repository.landing.strategy or "merge"
    if strategy == "rebase" and repository.clone.git.text("rev-list", "--merges", f"{tip}..{head}", "--"):
        return "squash"
    return strategy


def conclude(visit: Visit, pull_request: PullRequest) -> Landed | Refused:
    """Clean up after a merged pull request, and return `Landed`.

    Return `Refused` if a person merged it into a branch other than the target branch.
    """
    repository, forge, work = visit.services.repository, visit.forge, visit.candidate.work
    git, head, url = repository.clone.git, pull_request.head, pull_request.url
    assert repository.remote is not None
    if pull_request.into != repository.target:
        return Refused(
            work.branch,
            f"a person has merged {url} into {pull_request.into} instead of {repository.target}."
            f" If {repository.target} needs these changes, merge them by hand",
        )
    tip = visit.branches.tip()
    merged = pull_request.merge_commit or provenance.landed_as(git, head, tip, *work.bases)
    commit = merged or tip
    if not git.is_ancestor(commit, tip):
        raise Blocked(
            Kind.REMOTE,
            f"{url} was merged as {commit[:12]}, but {repository.target} on {repository.remote.label} lacks"
            " that commit. Push the commit to that branch again. If it was removed on purpose, cancel this"
            f" merge task: tessera tasks cancel {visit.candidate.context.lease.task_id} --reason removed",
        )
    approvals = feedback.approvals(forge, forge.reviews(pull_request.number), head)
    checked = [Checked(check.name, head, check.state) for check in forge.checks(head)]
    is_complete = (
        visit.earlier is None
        or visit.state.is_shown
        or not repository.obtain(work.commit)  # it has landed, and its ref is gone
        or visit.branches.has_all_of(tip, work.commit, visit.earlier.head)
    )
    if not is_complete:
        _keep_later_work(visit, pull_request)
    sources = [source for source in visit.sources if is_complete or source != work.commit]
    visit.branches.clean_up(visit.candidate, pull_request.branch, head, sources)
    return Landed(
        commit,
        repository.target,
        work.branch,
        repository.remote.label,
        pull_request=url,
        head=head if merged else None,
        approvers=tuple(sorted(review.author for review in approvals)),
        checked=(*filter(None, [visit.state.checked]), *checked),
        left_out=None if is_complete else work.commit,
    )


def _keep_later_work(visit: Visit, pull_request: PullRequest) -> None:
    """Save agent changes that were not yet pushed when the pull request was merged.

    They go on a local branch whose name ends in `-later`. A pull request comment and a warning report this.
    """
    candidate, commit = visit.candidate, visit.candidate.work.commit
    branch = visit.services.repository.branches.publish(f"{pull_request.branch}-later", commit)
    text = (
        "This was merged while the agent was working on feedback. Its later changes are not merged."
        f" They are on the local branch `{branch}` ({commit}), in the clone that runs Tessera."
    )
    texts.comment_once(visit.forge, pull_request.number, "later", candidate.task.task_id, text)
    visit.services.say(
        f"warning: {candidate.title}: {pull_request.url} was merged without the agent's later changes."
        f" They are on the branch {branch}"
    )
