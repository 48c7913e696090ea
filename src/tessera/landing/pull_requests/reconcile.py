"""Decide what to do next about a pull request, from what is true now.

`next_action` is a pure function of the task, the issue, the pull request, its CI and the branch's rules. It
does not know who changed them or in which order, so a reopening, an edit or a merge by hand is no special
case. The merge worker calls it on each visit, and the poller calls it for tasks that have stopped.

`Situation` and `Progress` are the input, and `Action` is the result. The *target* is the branch into which
the pull request would be merged. A *round* is one pass of an agent over the feedback, and their number is
limited.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, Literal

from msgspec import Struct

from tessera.changes.stored import Awaited
from tessera.core.limits import SECOND_US
from tessera.landing.pull_requests.ci import Jobs, Problem, Target, named
from tessera.repository import config
from tessera.repository.forges.model import PullRequest, Rules

CI_WAIT_US: Final = 600 * SECOND_US  # for the other jobs after one has failed, and for the first job
CI_START_US: Final = 30 * SECOND_US  # after this, the status says that a job has not started
TaskState = Literal["running", "cancelled", "refused", "failed"]


class Do(Enum):
    """What to do next."""

    NOTHING = auto()
    RESUME = auto()  # the task that has stopped
    CLOSE = auto()  # the pull request, which ends the task
    END = auto()  # the task, because the pull request is closed
    REOPEN = auto()
    RECORD_MERGE = auto()
    BLOCK = auto()  # report a problem that a person must fix
    PUBLISH = auto()  # review and push the agent's work, and observe `Progress`
    UPDATE = auto()  # the pull request's branch, by merging the target into it
    SEND_BACK = auto()
    ASK = auto()
    WAIT = auto()
    MERGE = auto()


class Action(Struct, frozen=True):
    """The next step. For `Do.MERGE`, `awaited` and `text` are the status if the forge refuses."""

    do: Do
    text: str = ""
    awaited: Awaited = Awaited.MERGE
    within_us: int | None = None  # the decision changes after this time, even if nothing happens
    problems: tuple[Problem, ...] = ()


class Progress(Struct, frozen=True, kw_only=True):
    """How close an open pull request, which has the agent's latest work, is to being merged."""

    settings: config.PullRequests
    strategy: config.Strategy | None
    rules: Rules
    jobs: Jobs
    problems: tuple[Problem, ...] = ()  # other than those of `jobs`
    sent: frozenset[str] = frozenset()  # the kinds of problems that an agent has had for this commit
    accepted: frozenset[str] = frozenset()  # the keys of those that a person has accepted
    has_requests: bool = False  # trusted comments that no agent has seen
    has_rounds: bool = True  # the limit on rounds has not been reached
    wants_retry: bool = False  # a person has asked for another round
    has_only_replied: bool = False  # the agent has changed nothing for a comment, and no person has reacted
    is_unapproved: bool = False  # the agent has changed the code for an approval, and no person has reacted
    wants_changes: bool = False  # by a trusted account's latest review
    approvals: int = 0  # of this commit
    is_queued: bool = False  # in the forge's merge queue
    head_age_us: int = 0
    failure_age_us: int = 0
    settle_us: int = 0  # how long a CI service may take to list its jobs


class Situation(Struct, frozen=True, kw_only=True):
    """A task and its pull request, as they were just observed."""

    task: TaskState
    target: str
    pull_request: PullRequest | None
    replaced_by: str | None = None  # a later task for the same work
    is_issue_withdrawn: bool = False  # it is closed or lacks the label, and the task has yet to be cancelled
    was_closed_for_cancellation: bool = False  # by Tessera, and the task has not continued since
    progress: Progress | None = None


def next_action(seen: Situation) -> Action:
    """Return the step that brings a task and its pull request into agreement, or closer to a merge."""
    pull = seen.pull_request
    is_running = seen.task == "running"
    if pull and pull.state == "merged":
        return Action(Do.RECORD_MERGE if is_running else Do.RESUME)
    if pull and pull.state == "closed" and not is_running:
        return Action(Do.NOTHING)
    if seen.replaced_by:
        return Action(Do.CLOSE, f"the task was replaced by `{seen.replaced_by}`")
    if seen.task == "cancelled" and not seen.was_closed_for_cancellation:
        return Action(Do.CLOSE)
    if not is_running:  # a failed task keeps its pull request open, and any other was reopened
        return Action(Do.NOTHING if seen.task == "failed" else Do.RESUME)
    if pull and pull.state == "closed":
        why = f"a person has closed {pull.url} without merging it"
        return Action(Do.REOPEN if seen.was_closed_for_cancellation else Do.END, why)
    if seen.is_issue_withdrawn:
        return Action(Do.WAIT, "it is closed or lacks the label", Awaited.ISSUE)
    if pull and pull.into != seen.target:
        problem = f"the base branch of {pull.url} was changed to {pull.into}"
        return Action(Do.BLOCK, f"{problem}. Change its base back to {seen.target}, or close it.")
    if pull is None or (progress := seen.progress) is None:
        return Action(Do.PUBLISH)
    return (
        _defer_to_target(progress)
        or _respond(progress)
        or _await_target(progress)
        or _await_ci(progress)
        or _conclude(progress, pull)
    )


def _defer_to_target(progress: Progress) -> Action | None:
    """Return what must come before blaming the agent for a failed job, unless a round is due anyway."""
    target = progress.jobs.target
    failure = progress.jobs.failure()
    is_due = progress.has_requests or progress.wants_retry or progress.problems
    if failure is None or failure.key in progress.accepted or is_due or progress.is_queued:
        return None
    if target.is_repaired:
        return Action(Do.UPDATE)
    is_unknown = (
        len(target.pending) == len(progress.jobs.own_failures()) and failure.kind not in progress.sent
    )
    if is_unknown and progress.failure_age_us < CI_WAIT_US:
        return _poll_target(target, f"{failure.text}, and {target.name} has no result to compare yet")
    return None


def _await_target(progress: Progress) -> Action | None:
    """Return a wait if a job fails on both the pull request and its target."""
    inherited = progress.jobs.inherited()
    if inherited is None or (inherited.is_waivable and inherited.key in progress.accepted):
        return None
    target = progress.jobs.target
    return _poll_target(target, f"{inherited.text} on {target.name} too. Repair it there", Awaited.MERGE)


def _poll_target(target: Target, text: str, awaited: Awaited = Awaited.CI) -> Action:
    return Action(Do.WAIT, text, awaited, int(target.poll_seconds * SECOND_US))


def _respond(progress: Progress) -> Action | None:
    """Return the response to comments and problems, or None if there are none."""
    jobs = progress.jobs
    is_running = bool(progress.jobs.having("pending"))
    failure = jobs.failure()
    inherited = jobs.inherited()
    to_confirm = [*jobs.doubts()]
    # Jobs get cancelled because another has failed, so they matter only without a failure.
    problems = list(progress.problems)
    if failure:
        problems.append(failure)
    elif not (is_running or inherited):
        problems += jobs.stopped()
    if inherited and progress.wants_retry:
        problems.append(inherited)
    if progress.wants_retry and (
        problems or to_confirm or progress.has_requests or progress.has_only_replied
    ):
        return Action(Do.SEND_BACK, problems=(*problems, *to_confirm))
    if progress.is_queued and not progress.has_requests:
        return Action(Do.WAIT, awaited=Awaited.MERGE_QUEUE)
    if (
        progress.settings.merge
        and not (is_running or jobs.missing)
        and progress.head_age_us >= progress.settle_us
    ):
        problems += to_confirm
    unaccepted = tuple(each for each in problems if each.key not in progress.accepted)
    is_new = any(each.kind and each.kind not in progress.sent for each in unaccepted)
    is_early = is_running and progress.failure_age_us < CI_WAIT_US and not progress.has_requests
    if is_early and is_new and problems == [failure]:  # one round can then fix all failures
        return Action(Do.WAIT, _unfinished(jobs), Awaited.CI, CI_WAIT_US - progress.failure_age_us)
    if progress.has_rounds and (progress.has_requests or is_new):
        return Action(Do.SEND_BACK, problems=unaccepted)
    if progress.has_requests or unaccepted:
        return Action(Do.ASK, problems=unaccepted)
    if unwaivable := next((each for each in problems if not each.is_waivable), None):
        return Action(
            Do.WAIT, unwaivable.text, Awaited.MERGE if unwaivable in progress.problems else Awaited.CI
        )
    return None


def _await_ci(progress: Progress) -> Action | None:
    """Return a wait for CI, or None if CI has finished."""
    jobs = progress.jobs
    merges = progress.settings.merge
    if jobs.having("pending"):
        return Action(Do.WAIT, _unfinished(jobs), Awaited.CI)
    is_absent = progress.settings.ci and not jobs.all
    if is_absent or jobs.missing:
        limit_us = CI_START_US if merges or jobs.missing else CI_WAIT_US
    else:  # a fast job can end before a slow one is listed
        limit_us = progress.settle_us if merges and progress.settings.ci else 0
    if progress.head_age_us < limit_us:
        return Action(Do.WAIT, _unreported(jobs), Awaited.CI, limit_us - progress.head_age_us)
    return Action(Do.WAIT, _unreported(jobs), Awaited.CI_START) if is_absent and merges else None


def _conclude(progress: Progress, pull: PullRequest) -> Action:
    """Return a merge, or a wait for people."""
    rules = progress.rules
    jobs = progress.jobs
    if pull.is_draft or progress.wants_changes:
        return Action(Do.WAIT, "it is a draft" if pull.is_draft else "changes were requested", Awaited.REVIEW)
    if jobs.missing:  # a merge is still tried, because the token may be unable to see the job
        awaited = Awaited.CI_START
        text = _unreported(jobs)
    elif progress.approvals < rules.approvals:
        awaited = Awaited.REVIEW
        text = f"it has {progress.approvals} of {rules.approvals} required approvals"
    else:
        awaited = Awaited.MERGE if progress.approvals else Awaited.REVIEW
        text = ""
    if not progress.settings.merge:
        return Action(Do.WAIT, text or next((each.text for each in jobs.doubts()), ""), awaited)
    if progress.has_only_replied:  # the comment may have been "do not merge yet"
        return Action(Do.WAIT, "the agent has replied without changing anything", Awaited.REVIEW)
    if progress.is_unapproved:
        return Action(Do.WAIT, "the agent has changed it since its approval", Awaited.REVIEW)
    if progress.strategy not in (None, *rules.methods) and not rules.has_merge_queue:
        advice = f"Allow it there, or set `strategy` under [landing] to one of: {', '.join(rules.methods)}."
        return Action(Do.BLOCK, f"{pull.into} does not allow the merge method {progress.strategy}. {advice}")
    return Action(Do.MERGE, text, awaited)


def _unfinished(jobs: Jobs) -> str:
    """Name only one job, so that the status on the issue is not rewritten whenever any job ends."""
    return f"{named([jobs.having('pending')[0].name])} has not finished"


def _unreported(jobs: Jobs) -> str:
    return f"no result from {named(jobs.missing, 'required ')}" if jobs.missing else ""
