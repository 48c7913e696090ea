"""Merge a pull request, and clean up once it has been merged.

`seen` is the activity on which the decision to merge was based. If that changes before the merge, the visit
returns `Postponed`, and the next one decides again. The *forge* is the hosting service, such as GitHub.
"""

from __future__ import annotations

import re
import threading
from typing import Final

from tessera.changes.problems import Kind
from tessera.changes.stored import Awaited, Checked, Landed, Refused
from tessera.core.limits import SECOND_US
from tessera.landing.lifecycle.agent_checkpoint import ALREADY_LANDED
from tessera.landing.lifecycle.commit_message import with_trailers
from tessera.landing.lifecycle.outcomes import Outcome, Postponed
from tessera.landing.merging import destinations
from tessera.landing.merging.merge_commits import message_of, source_trailers
from tessera.landing.pull_requests import activity, texts
from tessera.landing.pull_requests.activity import Activity
from tessera.landing.pull_requests.reconcile import Action
from tessera.landing.pull_requests.visit import WATCHED_SECONDS_MAX, Visit
from tessera.repository.blockers import Blocked
from tessera.repository.config import Strategy
from tessera.repository.forges.model import (
    ForgeError,
    ForgeUnavailable,
    MergeRefused,
    PullRequest,
    Review,
    Rules,
)
from tessera.repository.git import provenance

WAKE_SECONDS: Final = 0.2
REFUSAL_BACKOFF: Final = 4  # each try may run the check
REFUSALS_COUNTED_MAX: Final = 10
_STRATEGIES: Final[tuple[Strategy, ...]] = ("merge", "squash", "rebase")
_ABOUT_REVIEWS: Final = re.compile("approv|review", re.IGNORECASE)


class Merger:
    """Merges pull requests one at a time, because each merge invalidates the others' test results."""

    def __init__(self) -> None:
        self._turn = threading.Lock()

    def merge(self, visit: Visit, seen: Activity, action: Action) -> Outcome | str:
        """Run the check on a local trial merge, and then have the forge merge the pull request.

        Return the check's error text if it failed.
        """
        if visit.state.refusals and visit.now_us < _retry_at_us(visit):
            return _wait_after_refusal(visit, action)
        while not self._turn.acquire(timeout=WAKE_SECONDS):
            visit.context.check()
        try:
            result = _merge(visit, seen, action)
        finally:
            self._turn.release()
        if result is not None:
            return result
        merged = visit.forge.pull_request(seen.pull_request.number)
        return conclude(visit, merged) if merged.state == "merged" else Postponed(1)


def _merge(visit: Visit, seen: Activity, action: Action) -> Outcome | str | None:
    """Ask the forge to merge. Return None if it has, the check's error text, or the outcome for now."""
    branches = visit.branches
    state = visit.state
    pull_request = seen.pull_request
    head = pull_request.head
    tip = branches.tip()
    branches.require_current_history(pull_request.branch, head, tip)
    merged = branches.updated(head, tip)
    if not isinstance(merged, str):
        return Postponed()  # the next visit reports the conflict
    checked = state.checked
    if why := visit.check(merged, tip):
        return why
    if state.checked != checked and branches.tip() != tip:
        return Postponed()
    # People may have commented during the check, or during the wait for other merges.
    if visit.read(visit.forge.pull_request(pull_request.number)).fingerprint != seen.fingerprint:
        return Postponed()
    if visit.read_issue():
        return Postponed()
    state.earlier_entry = seen.queue_entry.id if seen.queue_entry else None
    visit.save()
    if not destinations.announce_move(visit.context, head):
        return Postponed()
    sources = source_trailers(visit.candidate, visit.sources)
    message = with_trailers(texts.without_actions(message_of(visit.candidate)), sources)
    try:
        if visit.forge.merge(pull_request.number, head, _strategy(visit, seen, tip), message):
            return None
    except MergeRefused as refusal:
        destinations.retract_moves([visit.context])
        if refusal.is_behind and merged != head:
            if branches.push(merged, pull_request.branch, head):
                visit.set_head(merged)
            return Postponed()
        state.refused_at = visit.now_us
        state.refusals = min(state.refusals + 1, REFUSALS_COUNTED_MAX)
        state.refusal = str(refusal)
        return _wait_after_refusal(visit, action)
    destinations.retract_moves([visit.context])  # closing the pull request takes it out of the forge's queue
    state.offered_head = head
    awaited = Awaited.MERGE_QUEUE if seen.rules.has_merge_queue else Awaited.MERGE
    return visit.wait(awaited, visit.now_us + int(visit.services.settings.poll_seconds * SECOND_US))


def leave_queue(visit: Visit, seen: Activity) -> None:
    """Take a pull request out of the forge's merge queue, unless a person has added it."""
    entry = seen.queue_entry
    pull_request = seen.pull_request
    if not (entry and entry.is_queued and visit.state.offered_head == pull_request.head):
        return
    visit.state.earlier_entry = entry.id  # so that no person is asked about this removal
    visit.save()
    if _dequeue(visit, pull_request):
        visit.state.offered_head = None  # a later entry is a person's
    else:
        problem = "has new comments, but could not be removed from the merge queue"
        visit.services.say(f"warning: {visit.candidate.title}: {pull_request.url} {problem}")


def _dequeue(visit: Visit, pull_request: PullRequest) -> bool:
    try:
        return visit.forge.dequeue(pull_request.number)
    except ForgeUnavailable:
        raise
    except ForgeError:
        return False


def _wait_after_refusal(visit: Visit, action: Action) -> Postponed:
    """Wait for what the rules are known to lack, or else for what the forge has named."""
    reason = action.text or visit.state.refusal
    awaited = action.awaited
    if not action.text and not _ABOUT_REVIEWS.search(reason):
        awaited = Awaited.MERGE
    return visit.wait(awaited, _retry_at_us(visit), reason)


def _retry_at_us(visit: Visit) -> int:
    seconds = visit.services.settings.poll_seconds * REFUSAL_BACKOFF**visit.state.refusals
    return visit.state.refused_at + int(min(seconds, WATCHED_SECONDS_MAX) * SECOND_US)


def _strategy(visit: Visit, seen: Activity, tip: str) -> Strategy:
    """Return the configured strategy, or else one that the forge allows.

    "rebase" is avoided if the branch has merge commits, because rebasing would drop their conflict
    resolutions.
    """
    repository = visit.services.repository
    allowed = seen.rules.methods
    default: Strategy = min(allowed or _STRATEGIES, key=_STRATEGIES.index)
    strategy = repository.landing.strategy or default
    merges = ("rev-list", "--merges", f"{tip}..{seen.pull_request.head}", "--")
    if strategy == "rebase" and repository.clone.git.text(*merges):
        return "squash" if "squash" in allowed or "merge" not in allowed else "merge"
    return strategy


def conclude(visit: Visit, pull_request: PullRequest) -> Landed | Refused:
    """Clean up after a merged pull request, and return `Landed`.

    Return `Refused` if a person merged it into a branch other than the target branch.
    """
    repository = visit.services.repository
    forge = visit.forge
    work = visit.candidate.work
    git = repository.clone.git
    head = pull_request.head
    url = pull_request.url
    assert repository.remote is not None
    visit.state.is_merged = True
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
            f" task: tessera tasks cancel {visit.context.lease.task_id} --reason removed",
        )
    reviews = forge.reviews(pull_request.number)
    _report_unread(visit, pull_request, reviews)
    approvals = activity.approving_reviews(forge, reviews, head)
    checked = [Checked(check.name, head, check.state) for check in forge.checks(head)]
    # Does the merge have the agent's latest commit? A person may have merged while the agent was working.
    is_complete = (
        visit.earlier is None
        or visit.state.is_shown
        or not repository.obtain(work.commit)  # it has landed, and its ref is gone
        or visit.branches.has_all_of(tip, work.commit, visit.earlier.head)
        or work.commit in visit.earlier.sources  # it is from an earlier round, and was pushed then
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


def _report_unread(visit: Visit, pull_request: PullRequest, reviews: list[Review]) -> None:
    """Say so if a pull request was merged with comments that no agent has read."""
    forge = visit.forge
    seen = Activity(
        pull_request,
        checks=[],
        comments=forge.comments(pull_request.number),
        reviews=reviews,
        rules=Rules(),
        queue_entry=None,
    )
    feedback = visit.feedback_in(seen)
    was_skipped = (
        visit.state.record.purpose == activity.ADDRESSES_COMMENTS
        and visit.candidate.output.get("answer") == ALREADY_LANDED
    )
    if feedback.requests or feedback.dismissed or was_skipped:
        problem = "was merged before an agent had read its latest comments"
        text = f"This {problem}. If they ask for a change, it needs a new task."
        texts.comment_if_allowed(forge, pull_request.number, texts.UNREAD, "merged", text)
        visit.services.say(f"warning: {visit.candidate.title}: {pull_request.url} {problem}")


def _keep_later_work(visit: Visit, pull_request: PullRequest) -> None:
    """Save agent changes that were not yet pushed when the pull request was merged.

    They go on a local branch whose name ends in `-later`. A pull request comment and a warning report this.
    """
    candidate = visit.candidate
    commit = visit.candidate.work.commit
    branch = visit.services.repository.branches.publish(f"{pull_request.branch}-later", commit)
    text = (
        "This was merged while the agent was working on feedback. Its later changes are not merged."
        f" They are on the local branch `{branch}` ({commit}), in the clone that runs Tessera."
    )
    texts.comment_once(visit.forge, pull_request.number, "later", visit.round_key, text)
    visit.services.say(
        f"warning: {candidate.title}: {pull_request.url} was merged without the agent's later changes."
        f" They are on the branch {branch}"
    )
