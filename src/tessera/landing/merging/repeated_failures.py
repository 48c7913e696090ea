"""Stop a change whose failure no further round would repair, so that its sender decides.

That is so if its agent has returned it unchanged, or reports that the failure is intended. The task fails,
and a message or a retry continues it. Unchanged files are checked once more only if the result could differ:
the target or the settings have changed, the check is flaky or has timed out, or an outage is not ruled out.

Why: docs/decisions/evidence.md
"""

from __future__ import annotations

from typing import Final

from tessera.changes.change import Cause
from tessera.changes.failures import LINE_CHARS_MAX, failure_line
from tessera.core.text.safe_text import shortened
from tessera.core.timestamps import instant_us
from tessera.landing.lifecycle import held_change
from tessera.landing.lifecycle.commit_message import summary_of
from tessera.landing.lifecycle.outcomes import NeedsChanges
from tessera.landing.merging import branch_check
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.destinations import Destination
from tessera.repository.checks.checker import Checker
from tessera.repository.checks.results import CheckResult
from tessera.worker import Failed

SENT_BACK_MAX: Final = 5  # after this many times the task fails; a retry allows one more
REPLY_CHARS_MAX: Final = 200


def stop_before_check(checker: Checker, destination: Destination, candidate: Candidate) -> None:
    """Raise `Failed` if these very files have failed the check, and another run would show nothing new."""
    returned = candidate.change.returned
    work = candidate.work
    if not (returned and _has_returned_unchanged(candidate) and returned.commit in returned.failed):
        return
    if candidate.pull_request or _is_overruled(candidate):  # a person may have merged the pull request
        return
    if work.base != destination.base().commit:
        return
    result = checker.stored(work.commit)
    baseline = checker.stored(work.base) or CheckResult()
    failure = result.failure_beyond(baseline) if result else None
    if result is None or failure is None:
        return
    is_stable = result.runs > 1 and not result.flaky and not failure.has_timed_out
    if candidate.intended_failure or (is_stable and _rules_out_outage(candidate, baseline)):
        raise _stop(candidate, returned.why)


def require_repairable(candidate: Candidate, needs: NeedsChanges) -> None:
    """Raise `Failed` unless work that the merge queue has not let through should go back to its agent."""
    if needs.cause is not Cause.MERGE_QUEUE or held_change.is_retry_of_phase(candidate.context):
        return
    returned = candidate.change.returned
    is_same = returned is not None and branch_check.is_same_failure(returned.why, needs.why)
    is_repeated = is_same and _has_returned_unchanged(candidate)
    is_intended = needs.has_failed and bool(candidate.intended_failure)
    if (is_repeated or is_intended) and not branch_check.advice_given(candidate.context):
        raise _stop(candidate, needs.why)
    causes = candidate.causes
    if causes.count(Cause.MERGE_QUEUE) >= SENT_BACK_MAX:
        raise Failed(
            f"the work was sent back to an agent {len(causes)} times and still cannot land:"
            f" {_for_display(needs.why)}",
            retry=False,
        )


def _has_returned_unchanged(candidate: Candidate) -> bool:
    return candidate.compared.is_unchanged and candidate.causes[-1:] == (Cause.MERGE_QUEUE,)


def _is_overruled(candidate: Candidate) -> bool:
    """Return True if the user has asked for another try in this round."""
    context = candidate.context
    is_retry = held_change.is_retry_of_phase(context) or branch_check.retried_at(context)
    return bool(is_retry or branch_check.advice_given(context))


def _rules_out_outage(candidate: Candidate, baseline: CheckResult) -> bool:
    """Return True if the target has passed while the failing work of the last round was being checked."""
    submitted_at = candidate.rounds[-2].submitted_at if len(candidate.rounds) > 1 else None
    has_passed = baseline.failure_beyond(baseline) is None and not baseline.flaky
    return has_passed and submitted_at is not None and baseline.started_at >= instant_us(submitted_at)


def _stop(candidate: Candidate, why: str) -> Failed:
    """Return the error of a change that is not sent back. Its advice comes first, as displays cut it off."""
    reply = shortened(candidate.intended_failure or summary_of(candidate.answer), REPLY_CHARS_MAX)
    if candidate.intended_failure:
        text = (
            f'its agent reports that the failure is intended: "{reply}" Only work that passes the check'
            " lands, so a failing test and its fix belong in one change. To continue this one, ask its agent"
            " for the fix."
        )
    else:
        quote = f' It replied: "{reply}"' if reply else ""
        text = (
            f"its agent has changed no file since this failure, so it is not sent back again.{quote} Tell it"
            " what to do, or retry the task if the cause lay elsewhere."
        )
    return Failed(f"{text} {_for_display(why)}", retry=False)


def _for_display(why: str) -> str:
    """Put the first failure on the first line, because displays keep only the start and the end."""
    return "\n".join([failure_line(why), *why.splitlines()[1:]]) if len(why) > LINE_CHARS_MAX else why
