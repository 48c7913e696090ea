"""Enforce the `[review]` settings for a branch that is merged through a pull request.

The required approvals are re-evaluated each time the merge task runs, because the settings can change while a
pull request is open. Verdicts are saved, so a reviewer is not asked twice.
"""

from __future__ import annotations

import msgspec

from tessera.changes.stored import Refused
from tessera.core.limits import SECOND_US
from tessera.landing.lifecycle import tasks
from tessera.landing.lifecycle.outcomes import NeedsApproval, NeedsChanges, Outcome, Postponed
from tessera.landing.lifecycle.pull_request_state import Awaited
from tessera.landing.merging.pipeline import QUESTION_CHARS_MAX, Stage
from tessera.landing.pull_requests import publishing
from tessera.landing.pull_requests.visit import Visit
from tessera.repository.forges.model import PullRequest


def _hold_for_review(visit: Visit, review: Stage, pull_request: PullRequest | None) -> Outcome | None:
    """Hold back a pull request until it has the approvals that `[review]` requires.

    Return None if it has them all. Otherwise return `Postponed` or `NeedsApproval` while a review is pending,
    `NeedsChanges` if changes are needed, or `Refused` if the work was rejected.
    """
    state = visit.state
    outcome = review(visit.candidate)
    if isinstance(outcome, Refused):
        return publishing.close(visit, outcome)
    if isinstance(outcome, NeedsChanges) and state.is_pushed:
        _read_head(visit)
        if not tasks.is_held(visit.context):
            return Postponed()  # a cancelled landing must not start an agent
        return msgspec.structs.replace(
            outcome, commit=state.record.head, pull_request=visit.record_for_agent()
        )
    if pull_request is None or not isinstance(outcome, NeedsApproval | Postponed):
        return outcome
    # A parked landing would not notice a merge or a close, so this one waits for the watcher instead.
    _read_head(visit)
    visit.read(pull_request)
    if isinstance(outcome, Postponed):
        state.question_id = None
        return visit.wait(Awaited.REVIEW, visit.now_us + int(outcome.seconds * SECOND_US))
    state.question_id = _ask_once(visit, outcome)
    return visit.wait(Awaited.ANSWER)


def _read_head(visit: Visit) -> None:
    state = visit.state
    head = visit.branches.fetch(state.record.branch)
    if head is not None:
        state.is_unchanged = state.is_unchanged and head == state.record.head
        visit.set_head(head)


def _ask_once(visit: Visit, needs: NeedsApproval) -> str:
    """Ask a person to review the commit, unless that question is already open. Return its id."""
    context = visit.context
    own = (context.lease.task_id, needs.purpose, needs.subject, None)
    for asked in context.handover.questions:
        if (asked.task_id, asked.purpose, asked.subject, asked.answered_at) == own:
            return asked.question_id
    asked = context.ask(
        needs.question[:QUESTION_CHARS_MAX],
        answer_schema=needs.answer_schema,
        purpose=needs.purpose,
        subject=needs.subject,
    )
    visit.services.say(needs.notice)
    return asked.question_id
