"""Decide whether a failed check is the fault of a branch, of the target branch or of the check itself."""

from __future__ import annotations

from tessera.core.failures.causes import error_summary
from tessera.swarm import blockers
from tessera.swarm.blocked_hosts import HostsNeeded
from tessera.swarm.blockers import Blocked, Kind
from tessera.swarm.landing.candidate import Candidate
from tessera.swarm.landing.check import CheckFailure
from tessera.swarm.lifecycle.work import Cause
from tessera.swarm.transcript import recording


def on_target(
    candidate: Candidate, failure: CheckFailure, target: str, target_failure: CheckFailure | None
) -> Blocked | None:
    """Return why a branch that has failed the check waits for `target`, or None if its agent should fix it.

    A branch that changes the target's failure goes back once, because the fix may be its task.
    """
    if target_failure is None or blockers.was_answered(candidate.context, Kind.TARGET_FAILS):
        return None
    if not (
        Cause.MERGE_QUEUE in candidate.causes or failure.is_like(target_failure) or target_failure.cannot_run
    ):
        return None
    try:
        target_failure.blocked.ask_if_needed(target_failure.headline, target_failure.output, is_stuck=True)
    except HostsNeeded as needed:
        return needed
    advice = "Fix that, or give any answer to this question to send the task back to an agent."
    if target_failure.cannot_run:
        advice += " The check has no git-ignored files unless [workspace] installs or copies them."
    where = f"{target}, even without this branch"
    return Blocked(Kind.TARGET_FAILS, f"{target_failure.describe(where)}{target_failure.hint}\n{advice}")


def flaky(commit: str, failure: CheckFailure) -> str:
    """Return a warning that `commit` has passed the check after `failure`."""
    cause = error_summary(recording.current().redact(failure.output)) or failure.headline
    return (
        f"warning: the check is flaky: {commit[:12]} failed and then passed unchanged. The failure: {cause}"
    )
