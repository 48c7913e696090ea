"""The next step of a review, and the phases of reviews that version 0.9 has stored."""

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from tessera.changes.reviews.verdicts import (
    Approved,
    AwaitsAgent,
    AwaitsCheck,
    AwaitsPerson,
    Person,
    Review,
    Verdict,
    review_in,
)
from tessera.landing.review.decision import Next, Situation, decide

NEW = Review("c0ffee", "branch", "Title", "main", "0ff1ce", "digest", "", ("one",), reviewer="sh")
APPROVES = replace(NEW, verdict=Verdict("approve"))
OBJECTS = replace(NEW, verdict=Verdict("request-changes", "No."))
AGENT = "sh, reviewer agent"
BY_AGENT = replace(APPROVES, phase=Approved((AGENT,)))
USUAL = Situation(False, False, rounds_max=1, causes=(), may_ask=True, approved_by=None)


@pytest.mark.parametrize(
    ("review", "situation", "phase", "step"),
    [
        (APPROVES, {}, Approved((AGENT,)), Next.APPROVE),
        (BY_AGENT, {}, Approved((AGENT,)), Next.PASS),
        (BY_AGENT, {"requires_person": True}, AwaitsPerson(), Next.ASK),
        (BY_AGENT, {"requires_person": True, "may_ask": False}, AwaitsCheck(), Next.CHECK),
        (APPROVES, {"causes": ("person",)}, AwaitsPerson(), Next.ASK),
        (APPROVES, {"lacks_check": True, "approved_by": "Ann"}, Approved((AGENT, "Ann")), Next.APPROVE),
        (replace(APPROVES, person=Person.ASKED), {}, AwaitsPerson(), Next.ASK),
        (OBJECTS, {}, AwaitsAgent(), Next.SEND_BACK),
        (OBJECTS, {"causes": ("reviewer",)}, AwaitsPerson(), Next.ASK),
        (replace(OBJECTS, person=Person.ASKED), {"approved_by": "Ann"}, Approved(("Ann",)), Next.APPROVE),
        (NEW, {}, AwaitsPerson(), Next.ASK),
    ],
)
def test_the_next_step(review, situation, phase, step):
    decided, next_step = decide(review, replace(USUAL, **situation))
    assert (decided.phase, next_step) == (phase, step)


@pytest.mark.parametrize(
    ("flags", "phase", "person"),
    [
        ({"failures": 2}, AwaitsAgent(2), Person.NOT_ASKED),
        ({"awaits_check": True, "failures": 1}, AwaitsCheck(1), Person.NOT_ASKED),
        ({"was_asked": True}, AwaitsPerson(), Person.ASKED),
        ({"was_asked": True, "lacks_check": True}, AwaitsPerson(), Person.ASKED_FOR_LACK_OF_CHECK),
        ({"was_asked": True, "approvers": ["Ann"]}, Approved(("Ann",)), Person.ASKED),
    ],
)
def test_the_flags_of_an_old_review_become_its_phase(flags, phase, person):
    converted = review_in({"review": to_builtins(NEW) | flags})
    assert converted == replace(NEW, phase=phase, person=person)
    assert review_in({"review": to_builtins(converted)}) == converted
