"""Find out whether the CI jobs that fail on a pull request also fail on its target branch.

Such a failure is not the agent's fault, so the pull request waits instead of being sent back. Once the target
branch is repaired, it is merged into the pull request, which makes CI run again.

Why: docs/decisions/coding-agents.md#a-failing-target-is-not-the-agents-fault
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.landing.lifecycle.outcomes import Postponed
from tessera.landing.pull_requests import ci, texts
from tessera.landing.pull_requests.activity import Activity, pause_seconds
from tessera.landing.pull_requests.addressing import COMMAND_PREFIX, RETRY
from tessera.landing.pull_requests.visit import Visit
from tessera.repository.forges.model import Check, Forge, ForgeError, ForgeUnavailable, PullRequest

DRAIN_WAIT_MINUTES: Final = 10  # how long `tessera up --drain` waits for a repair of the target
COMMITS_READ_MAX: Final = 4  # of the target, in search of a job's latest result
# Gitea Actions, Jenkins and Travis end a job's name with the event that started it.
_EVENT_SUFFIX: Final = re.compile(
    r" \((push|pull_request\w*)\)$|/(push|branch|pr(-merge|-head)?)$| - (Branch|Pull Request)$"
)


def target_jobs(visit: Visit, activity: Activity) -> ci.Jobs:
    """Return a pull request's CI jobs, together with the target's results for those that have failed.

    If a job fails on both, explain in a comment why the pull request waits.
    """
    pull_request = activity.pull_request
    ignored = visit.services.rules.ignore_jobs
    jobs = ci.Jobs(activity.checks, activity.rules, ignored)
    if failed_jobs := jobs.own_failures():
        target = _results_on_target(visit, pull_request.head, failed_jobs)
        # Without the target's results, every failure counts as the pull request's own and goes to the agent.
        if target.is_repaired or not _has_drain_waited_too_long(visit):
            jobs.target = target
    if jobs.target.failed and not _was_wait_announced(visit, pull_request.head):
        _announce_wait(visit, pull_request, jobs.target)
    return jobs


def merge_repaired_target(visit: Visit, pull_request: PullRequest) -> Postponed:
    """Merge the repaired target branch into a pull request and push it, so that its CI runs again."""
    assert visit.state.tip is not None
    merged = visit.branches.updated(pull_request.head, visit.state.tip)
    if isinstance(merged, list):  # of conflicting files, which the next visit reports
        return Postponed()
    if visit.branches.push(merged, pull_request.branch, pull_request.head):
        visit.set_head(merged)
    return Postponed()


def _results_on_target(visit: Visit, head: str, failed_jobs: Sequence[str]) -> ci.Target:
    """Look up the target branch's results for the jobs that have failed on a pull request's `head`."""
    repository = visit.services.repository
    git = repository.clone.git
    tip = visit.state.tip
    assert tip is not None
    jobs_at = cache(partial(_read_jobs, visit.forge))
    recent_commits = git.text("rev-list", "--first-parent", f"--max-count={COMMITS_READ_MAX}", tip, "--")
    merge_base = git.text("merge-base", head, tip, exit_codes=(0, 1)) or tip

    newest_first = [*recent_commits.split(), merge_base]
    failing_on_target = [job for job in failed_jobs if _is_latest_result_failure(job, newest_first, jobs_at)]
    other_jobs = [job for job in failed_jobs if job not in failing_on_target]

    is_repaired = False
    if merge_base != tip:  # otherwise the pull request already has everything that could repair it
        has_wait_ended = not failing_on_target and _was_wait_announced(visit, head)
        is_repaired = has_wait_ended or any(
            _is_latest_result_failure(job, [merge_base], jobs_at) for job in other_jobs
        )

    idle_us = visit.now_us - visit.state.changed_at
    return ci.Target(
        repository.target,
        failed=tuple(failing_on_target),
        pending=tuple(job for job in other_jobs if "pending" in _states_of(job, jobs_at(tip))),
        is_repaired=is_repaired,
        poll_seconds=pause_seconds(idle_us, visit.services.settings.poll_seconds),
    )


def _is_latest_result_failure(
    job: str, commits: Sequence[str], jobs_at: Callable[[str], list[Check]]
) -> bool:
    """Return True if `job` has failed on the first of `commits` that has a result for it."""
    for commit in commits:
        all_jobs = jobs_at(commit)
        states = _states_of(job, all_jobs)
        if "passed" in states:  # jobs of different workflows can share a name, and one pass is enough
            return False
        if "failed" in states:
            return True
        has_ci_finished = bool(all_jobs) and all(each.state != "pending" for each in all_jobs)
        if has_ci_finished and not states:  # the target does not run this job
            return False
    return False


def _states_of(job: str, all_jobs: Sequence[Check]) -> set[str]:
    """Return the states of the jobs that are named `job`, whichever event has started them."""
    name = _EVENT_SUFFIX.sub("", job)
    return {each.state for each in all_jobs if _EVENT_SUFFIX.sub("", each.name) == name}


def _read_jobs(forge: Forge, commit: str) -> list[Check]:
    """Return the CI jobs of a commit, or none if the token may not read them."""
    try:
        return forge.checks(commit)
    except ForgeUnavailable:
        raise
    except ForgeError:
        return []


def _has_drain_waited_too_long(visit: Visit) -> bool:
    """Return True if the team runs with `--drain`, which must exit, and so cannot wait any longer."""
    waited_us = visit.now_us - (visit.state.failed_at or visit.now_us)
    return visit.services.drains and waited_us > DRAIN_WAIT_MINUTES * 60 * SECOND_US


def _announce_wait(visit: Visit, pull_request: PullRequest, target: ci.Target) -> None:
    """Comment that a pull request waits for a repair of the target, and record that for its commit."""
    jobs = ci.named(target.failed)
    text = (
        f"No agent is asked to fix {jobs}, which also failed on `{target.name}`. This pull request continues"
        f" by itself once `{target.name}` is repaired.\n\nIf it is meant to be that repair, describe the"
        f" change in a comment, or reply `{COMMAND_PREFIX} {RETRY}` to give it to the agent."
    )
    if visit.services.drains:
        text += f" With `--drain`, the agent gets it anyway after {DRAIN_WAIT_MINUTES} minutes."
    texts.comment_once(visit.forge, pull_request.number, "target", jobs, text)
    visit.state.handle(_announcement_key(pull_request.head))


def _was_wait_announced(visit: Visit, head: str) -> bool:
    return _announcement_key(head) in visit.handled


def _announcement_key(head: str) -> str:
    return f"target:{head[:12]}"
