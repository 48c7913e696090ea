"""Decide what a review does next, once the reviewer agent has had its turn. `stage.py` acts on that.

- An agent's approval is enough, unless the settings or an earlier request involve a person.
- An agent's request for changes goes to the author, until its rounds are used up. Then a person decides.
- A person is asked only about work that has passed the check, except with pull requests.
"""

from __future__ import annotations

from enum import Enum, auto

from msgspec import Struct
from msgspec.structs import replace

from tessera.changes.change import Cause
from tessera.changes.reviews.verdicts import APPROVE, Approved, AwaitsCheck, AwaitsPerson, Person, Review


class Situation(Struct, frozen=True):
    """What a decision depends on, besides the review itself."""

    requires_person: bool  # by the settings or the assignment
    lacks_check: bool  # no check is set, so a person must approve
    rounds_max: int  # for which the reviewer agent may send the work back
    causes: tuple[str, ...]  # of the earlier rounds
    may_ask: bool  # the check has passed, or runs on the forge
    approved_by: str | None  # the person who has approved this commit and diff
    approval_comment: str = ""


class Next(Enum):
    """What the merge worker must do."""

    PASS = auto()  # the commit was approved before
    APPROVE = auto()
    SEND_BACK = auto()  # with the agent's verdict
    CHECK = auto()
    ASK = auto()


def decide(review: Review, situation: Situation) -> tuple[Review, Next]:
    """Return the review's next state, and what to do."""
    needs_person = situation.requires_person or situation.lacks_check
    if review.approvers and (review.was_asked or not needs_person):
        return review, Next.PASS
    if review.verdict is None:
        return _by_person(review, situation, agents=())
    if review.verdict.decision != APPROVE:
        return _after_objection(review, situation)
    agents = (f"{review.reviewer}, reviewer agent",)
    if needs_person or review.was_asked or Cause.PERSON in situation.causes:
        return _by_person(review, situation, agents)
    return replace(review, phase=Approved(agents)), Next.APPROVE


def _after_objection(review: Review, situation: Situation) -> tuple[Review, Next]:
    if review.was_asked:
        return _by_person(review, situation, agents=())
    rounds = situation.causes.count(Cause.REVIEWER)
    if rounds < situation.rounds_max:
        return review, Next.SEND_BACK
    escalation = f"The reviewer still requests changes after {rounds} round{'s' * (rounds != 1)}."
    return _by_person(replace(review, escalation=escalation), situation, agents=())


def _by_person(review: Review, situation: Situation, agents: tuple[str, ...]) -> tuple[Review, Next]:
    if situation.approved_by is not None:
        approved = Approved((*agents, situation.approved_by), situation.approval_comment)
        return replace(review, phase=approved), Next.APPROVE
    if not situation.may_ask:
        return replace(review, phase=AwaitsCheck()), Next.CHECK
    person = review.person
    if person is Person.NOT_ASKED:
        is_for_check = situation.lacks_check and not situation.requires_person
        person = Person.ASKED_FOR_LACK_OF_CHECK if is_for_check else Person.ASKED
    return replace(review, phase=AwaitsPerson(), person=person), Next.ASK
