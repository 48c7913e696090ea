"""Respond to a pull request's comments, CI failures and conflicts, by asking an agent or a person."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from tessera.core.errors import TesseraError
from tessera.queue.models import Question
from tessera.swarm import blockers
from tessera.swarm.lifecycle import tasks
from tessera.swarm.lifecycle.outcomes import NeedsChanges, Outcome, Postponed
from tessera.swarm.lifecycle.pull_request_state import Awaited
from tessera.swarm.lifecycle.work import Cause, split_brief
from tessera.swarm.pull_requests import feedback, texts
from tessera.swarm.pull_requests.activity import Activity
from tessera.swarm.pull_requests.visit import Visit
from tessera.swarm.runners.commit_message import summary_of

RETRY: Final = "retry"
ACCEPT: Final = "accept"
ANSWER_SCHEMA: Final = {"$comment": "pull-request", "enum": [RETRY, ACCEPT]}
CI: Final = "CI has failed"
CONFLICT: Final = "it conflicts with the target"
CHECK: Final = "the check fails"


class Round:
    """Decides how to respond to the unhandled feedback on a pull request's latest commit."""

    def __init__(self, visit: Visit, activity: Activity) -> None:
        self._visit, self._state = visit, visit.state
        self._activity, self._pull_request = activity, activity.pull_request
        listed = visit.services.settings.trusted
        self.requests = feedback.requests(visit.forge, activity, visit.handled, listed)
        self._approvals = {
            f"r{review.id}" for review in feedback.approvals(visit.forge, activity.reviews, self._head)
        }
        self._question = next(
            (
                asked
                for asked in reversed(visit.context.handover.questions)
                if (asked.task_id, asked.answer_schema) == (visit.context.lease.task_id, ANSWER_SCHEMA)
                and asked.question_id not in visit.handled
            ),
            None,
        )

    def decide(self, problems: Mapping[str, str]) -> Outcome | None:
        """Decide what to do about the pull request's review comments and other `problems`.

        `problems` maps each kind of problem, such as a CI failure, to its details. Return the next step: have
        the agent make fixes, ask a person, or wait. Return None if nothing needs a response.
        """
        visit, state, asked = self._visit, self._state, self._question
        keys = {f"{kind}:{self._head[:12]}" for kind in problems}
        if asked is not None and asked.answer == RETRY and (problems or self.requests or self._is_declined):
            return self._send_back(problems, *keys, asked.question_id)
        if asked is not None and (asked.answer == ACCEPT or self._approvals - visit.handled):
            state.handle(*self.requests, *self._approvals)
            self.requests, state.is_unchanged = {}, False
            if asked.answer == ACCEPT:
                state.handle(*state.asked_about, *(f"{ACCEPT} {key}" for key in state.asked_about))
                self.withdraw_question()
        has_rounds = visit.candidate.causes.count(Cause.PULL_REQUEST) < visit.services.rules.rounds
        if has_rounds and (self.requests or keys - visit.handled):
            return self._send_back(problems, *keys)
        if self.requests or self._is_declined or {f"{ACCEPT} {key}" for key in keys} - visit.handled:
            state.asked_about = sorted(keys)
            return self._ask(problems)
        if problems:
            self.withdraw_question()
            return visit.wait(Awaited.CI if [*problems] == [CI] else Awaited.MERGE)
        return None

    def withdraw_question(self) -> None:
        """Close the open question that asks a person what to do with this pull request, if any."""
        if (asked := self._question) is not None:
            self._state.handle(asked.question_id)
            self._visit.save()  # first, so that the answer is not taken for a person's
            with suppress(TesseraError):  # it has an answer already, or this key may not answer
                self._visit.context.store.answer(asked.question_id, ACCEPT, worker=asked.asked_by)
        self._question = self._state.question_id = None

    @property
    def _head(self) -> str:
        return self._pull_request.head

    @property
    def _is_declined(self) -> bool:
        """True if the agent was given review comments to address, but made no changes."""
        return self._state.is_unchanged and self._state.record.has_requests

    def _reasons(self, problems: Mapping[str, str]) -> str:
        count = len(self.requests)
        comments = [f"it has {count} new comment{'' if count == 1 else 's'}"] if count else []
        return ", and ".join([*problems, *comments]) or "it has comments"

    def _send_back(self, problems: Mapping[str, str], *keys: str) -> Outcome:
        visit = self._visit
        details = [
            feedback.describe_failures(visit.forge, self._activity.checks_in("failed"))
            if kind == CI
            else text
            for kind, text in problems.items()
        ] + list(self.requests.values())
        returned = split_brief(visit.candidate.task.brief)[1]
        if not details and returned is not None:
            details = ["A person wants you to try again.", returned.why.partition("\n\n")[2]]
        if not tasks.is_held(visit.context):
            return Postponed()  # a cancelled landing must not start an agent
        self._state.update(has_requests=bool(self.requests) or self._is_declined)
        headline = f"The pull request {self._pull_request.url} needs changes: {self._reasons(problems)}."
        record = visit.record_for_agent(*keys, *self.requests)
        why, has_failed = "\n\n".join([headline, *details]), CI in problems or CHECK in problems
        return NeedsChanges(why, Cause.PULL_REQUEST, self._head, record, has_failed)

    def _ask(self, problems: Mapping[str, str]) -> Outcome:
        if self._question is None:
            self._question = self._hand_over(problems)
        self._state.question_id = self._question.question_id
        return self._visit.wait(Awaited.ANSWER)

    def _hand_over(self, problems: Mapping[str, str]) -> Question:
        visit, candidate, pull_request = self._visit, self._visit.candidate, self._pull_request
        rounds = candidate.causes.count(Cause.PULL_REQUEST)
        is_spent = rounds >= visit.services.rules.rounds and (self.requests or not self._state.is_unchanged)
        why = f"has had {rounds} round{'' if rounds == 1 else 's'}" if is_spent else "has changed nothing"
        situation = f"needs a person: {self._reasons(problems)}, and the agent {why}."
        reply = summary_of(str(candidate.output.get("answer") or "")) if self._state.is_unchanged else ""
        paragraphs = [
            f"This pull request {situation}",
            *(["The agent's reply:", "\n".join(f"> {line}" for line in reply.splitlines())] if reply else []),
            "Fix, merge or close it, or answer Tessera's question: `tessera questions list --open`",
        ]
        task_id = candidate.task.task_id
        texts.comment_once(visit.forge, pull_request.number, "handover", task_id, "\n\n".join(paragraphs))
        self._state.handle(*self._approvals)  # only a later approval counts as a reaction
        visit.save()
        question = (
            f"The pull request {pull_request.url} {situation} Fix, merge or close it there. Or answer"
            f' "{RETRY}" to send it back once more, or "{ACCEPT}" to leave it as it is.'
        )
        asked = visit.context.ask(question, answer_schema=ANSWER_SCHEMA)
        visit.services.say(f"{blockers.NEEDS_ANSWER}: {candidate.title}: {question}")
        return asked
