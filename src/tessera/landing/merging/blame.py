"""Decide whether a failed check is the fault of a branch, of the target branch or of the check itself."""

from __future__ import annotations

from typing import Final

from tessera.core.canonical_json import json_text
from tessera.landing.lifecycle.outcomes import NeedsChanges
from tessera.landing.lifecycle.prompt_text import NOT_YOUR_FAILURE
from tessera.landing.lifecycle.work import Cause, split_brief
from tessera.landing.merging import failure_line
from tessera.landing.merging.candidate import Candidate
from tessera.queue.models import Question
from tessera.repository import blockers, config
from tessera.repository.blockers import Blocked, Kind
from tessera.repository.checks.results import CheckFailure, CheckResult
from tessera.repository.sandbox.blocked_hosts import HostsNeeded
from tessera.worker import Context

RETRY: Final = "retry"
_CHOICES: Final = f"answer `{RETRY}` to check again. Any other answer goes to an agent, with the task."


def blame(
    candidate: Candidate, failure: CheckFailure, target: str, target_failure: CheckFailure | None
) -> Blocked | NeedsChanges:
    """Return whether a branch that has failed the check goes back to its agent, or waits for the user.

    A branch that changes the target's failure goes back once, because the fix may be its task.
    """
    why = failure.describe(failure_line.MERGED)
    words = [_words(asked) for asked in _answers(candidate.context) if not _is_retry(asked)]
    said = "".join(f"\n\nThe user was shown this, and has answered: {each}" for each in words)
    if target_failure is None:
        returned = split_brief(candidate.task.brief)[1]
        if (
            not words
            and failure.has_timed_out
            and returned
            and failure_line._is_same_failure(returned.why, failure)
        ):
            advice = (
                f"An agent could not fix that. Raise `timeout_seconds` under [landing] in {config.FILE}, or"
            )
            return Blocked(Kind.TARGET_FAILS, f"{why}\n{advice} {_CHOICES}")
        return NeedsChanges(why + said, has_failed=True)
    if words or not (
        Cause.MERGE_QUEUE in candidate.causes or failure.is_like(target_failure) or target_failure.cannot_run
    ):
        other = failure_line.failure_line(target_failure.describe(target))
        return NeedsChanges(f"{why}\n\n{NOT_YOUR_FAILURE} {other}{said}", has_failed=True)
    try:
        target_failure.blocked.ask_if_needed(target_failure.headline, target_failure.output, is_stuck=True)
    except HostsNeeded as needed:
        return needed
    advice = f"Fix that on {target} or in {config.FILE}, or {_CHOICES}"
    if target_failure.cannot_run:
        advice += " The check has no git-ignored files unless [workspace] installs or copies them."
    where = f"{target}, even without this branch"
    return Blocked(Kind.TARGET_FAILS, f"{target_failure.describe(where)}{target_failure.hint}\n{advice}")


def retried_at(context: Context) -> str | None:
    """Return when the user last asked to check the current landing again."""
    return max((asked.answered_at or "" for asked in _answers(context) if _is_retry(asked)), default=None)


def flaky_warning(commit: str, result: CheckResult) -> str:
    """Return a warning that `commit` has passed the check after a failure."""
    cause = ", ".join(result.flaky)
    return (
        f"warning: the check is flaky: {commit[:12]} failed and then passed unchanged. The failure: {cause}"
    )


def _answers(context: Context) -> list[Question]:
    """Return the current landing's questions about a failed check that a person has answered."""
    own = (asked for asked in context.handover.questions if asked.task_id == context.lease.task_id)
    answered = (asked for asked in own if asked.answered_at is not None and not asked.withdrawn_at)
    return [asked for asked in answered if blockers.kind_of(asked) is Kind.TARGET_FAILS]


def _words(asked: Question) -> str:
    return asked.answer if isinstance(asked.answer, str) else json_text(asked.answer)


def _is_retry(asked: Question) -> bool:
    return _words(asked).strip(" .`").lower() == RETRY
