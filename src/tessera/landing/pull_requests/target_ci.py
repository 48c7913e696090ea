"""Find out whether the CI jobs that fail on a pull request also fail on its target branch.

Why: docs/decisions/coding-agents.md#a-failing-target-is-not-the-agents-fault
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.landing.lifecycle.outcomes import Postponed
from tessera.landing.pull_requests import activity, ci, texts
from tessera.landing.pull_requests.addressing import PREFIX, RETRY
from tessera.landing.pull_requests.visit import Visit
from tessera.repository.forges.model import Check, Forge, ForgeError, ForgeUnavailable

DRAIN_WAIT_MINUTES: Final = 10
COMMITS_READ_MAX: Final = 4  # of the target, in search of a job's latest result
# Gitea Actions, Jenkins and Travis end a job's name with the event that started it.
_EVENT: Final = r" \((push|pull_request\w*)\)$|/(push|branch|pr(-merge|-head)?)$| - (Branch|Pull Request)$"


def jobs_of(visit: Visit, seen: activity.Activity) -> ci.Jobs:
    """Return a pull request's jobs. Compare the failed ones with the target's, and report a match."""
    jobs = ci.Jobs(seen.checks, seen.rules, visit.services.rules.ignore_jobs)
    if failed := jobs.own_failures():
        target = _compare(visit, seen.pull_request.head, failed)
        if target.is_repaired or not _is_out_of_time(visit):
            jobs.target = target
    if jobs.target.failed and not _has_waited(visit, seen.pull_request.head):
        _report(visit, seen, jobs.target)
    return jobs


def update(visit: Visit, seen: activity.Activity) -> Postponed:
    """Merge the repaired target into a pull request, so that its CI runs again."""
    pull = seen.pull_request
    assert visit.state.tip is not None
    merged = visit.branches.updated(pull.head, visit.state.tip)
    if isinstance(merged, str) and visit.branches.push(merged, pull.branch, pull.head):
        visit.set_head(merged)
    return Postponed()


def _is_out_of_time(visit: Visit) -> bool:
    """Return True if a drain has waited long enough for the target, and so lets the agent try a repair."""
    failed_at = visit.state.failed_at or visit.now_us
    return visit.services.drains and visit.now_us - failed_at > DRAIN_WAIT_MINUTES * 60 * SECOND_US


def _compare(visit: Visit, head: str, failed: Sequence[str]) -> ci.Target:
    repository = visit.services.repository
    git = repository.clone.git
    tip = visit.state.tip
    assert tip is not None
    read = cache(partial(_checks, visit.forge))
    latest = git.text("rev-list", "--first-parent", f"--max-count={COMMITS_READ_MAX}", tip, "--").split()
    fork = git.text("merge-base", head, tip, exit_codes=(0, 1)) or tip
    failing = [name for name in failed if _has_failed(name, [*latest, fork], read)]
    others = [name for name in failed if name not in failing]
    is_repaired = fork != tip and (
        (not failing and _has_waited(visit, head)) or any(_has_failed(name, [fork], read) for name in others)
    )
    idle_us = visit.now_us - visit.state.changed_at
    return ci.Target(
        repository.target,
        failed=tuple(failing),
        pending=tuple(name for name in others if "pending" in _states(name, read(tip))),
        is_repaired=is_repaired,
        poll_seconds=activity.pause_seconds(idle_us, visit.services.settings.poll_seconds),
    )


def _has_failed(name: str, commits: Sequence[str], read: Callable[[str], list[Check]]) -> bool:
    """Return True if a job has failed on the first of `commits` that has a result for it."""
    for checks in map(read, commits):
        states = _states(name, checks)
        if states & {"failed", "passed"}:
            return "passed" not in states  # jobs of different workflows can share a name
        if checks and not states and all(check.state != "pending" for check in checks):
            break  # CI has finished without this job
    return False


def _states(name: str, checks: Sequence[Check]) -> set[str]:
    job = re.sub(_EVENT, "", name)
    return {check.state for check in checks if re.sub(_EVENT, "", check.name) == job}


def _checks(forge: Forge, commit: str) -> list[Check]:
    """Return the jobs of a commit, or none if the token may not read them."""
    try:
        return forge.checks(commit)
    except ForgeUnavailable:
        raise
    except ForgeError:
        return []


def _has_waited(visit: Visit, head: str) -> bool:
    return _key(head) in visit.handled


def _key(head: str) -> str:
    return f"target:{head[:12]}"


def _report(visit: Visit, seen: activity.Activity, target: ci.Target) -> None:
    jobs = ci.named(target.failed)
    text = (
        f"No agent is asked to fix {jobs}, which also failed on `{target.name}`. This pull request continues"
        f" by itself once `{target.name}` is repaired.\n\nIf it is meant to be that repair, describe the"
        f" change in a comment, or reply `{PREFIX} {RETRY}` to give it to the agent."
    )
    if visit.services.drains:
        text += f" With `--drain`, the agent gets it anyway after {DRAIN_WAIT_MINUTES} minutes."
    texts.comment_once(visit.forge, seen.pull_request.number, "target", jobs, text)
    visit.state.handle(_key(seen.pull_request.head))
