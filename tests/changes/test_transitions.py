"""The table of `transitions.advance`: what each event does to a change in each state."""

import pytest
from msgspec.structs import replace

from tessera.changes.assignments import Assignment, Merge, Proof
from tessera.changes.change import Cause, Change, Ending, Phase, Returned, Work
from tessera.changes.events import (
    Accepted,
    Adopted,
    Merged,
    Overtaken,
    ProofDecided,
    Redirected,
    SentBack,
    Stopped,
    Submitted,
)
from tessera.changes.stored import Landed, Record
from tessera.changes.transitions import Cancel, Finish, FollowUp, Land, RunAgent, advance, restarted
from tessera.errors import InvalidState

WORK = Work("agent/a", "abcd")
LANDED = Landed("beef", "main", "agent/a")
LANDING = Change("a", phase=Phase.LANDING, work=WORK)
STATES = {
    "working": Change("a"),
    "repairing": Change("a", round=1, returned=Returned("agent/a", "abcd", pull_request=Record("pr"))),
    "taken over": Change("a", phase=Phase.TAKEN_OVER),
    "landing": LANDING,
    "landing for a workflow": replace(LANDING, source="call"),
    "landed": replace(LANDING, ending=Ending.LANDED, landed=LANDED),
    "followed up": replace(LANDING, ending=Ending.LANDED, landed=LANDED, followed_by="b"),
    "rejected": replace(LANDING, ending=Ending.REJECTED),
    "dropped": replace(LANDING, ending=Ending.DROPPED),
}
EVENTS = {
    "adopted": Adopted("agents", "lander", "main", 7),
    "submitted": Submitted(WORK, lands=True),
    "kept": Submitted(WORK, lands=False),
    "answered": Submitted(None, lands=False),
    "sent back": SentBack("why"),
    "proof decided": ProofDecided(None),
    "merged": Merged(LANDED),
    "accepted": Accepted("ada"),
    "redirected": Redirected("why"),
    "taken over": Redirected("why", Cause.TAKE_OVER),
    "overtaken": Overtaken(WORK),
    "withdrawn": Stopped(Ending.WITHDRAWN, "why"),
    "stopped as landed": Stopped(Ending.LANDED, "why"),
}
# The next phase or the ending, and the action. Every other event is refused.
BY_PEOPLE = {
    "redirected": (Phase.WORKING, RunAgent),
    "taken over": (Phase.TAKEN_OVER, RunAgent),
    "withdrawn": (Ending.WITHDRAWN, Cancel),
}
BY_AGENTS = {
    "adopted": (Phase.WORKING, RunAgent),
    "submitted": (Phase.LANDING, Land),
    "kept": (Ending.KEPT, Finish),
    "answered": (Ending.UNCHANGED, Finish),
}
DELIVERIES = {
    "merged": (Ending.LANDED, Finish),
    "accepted": (Ending.UNCHANGED, Finish),
    "proof decided": (Phase.LANDING, Land),
}
TABLE = {
    "working": BY_PEOPLE | BY_AGENTS,
    "repairing": BY_PEOPLE | BY_AGENTS | {"overtaken": (Phase.LANDING, Land)},
    "taken over": BY_PEOPLE | BY_AGENTS | {"adopted": (Phase.TAKEN_OVER, RunAgent)},
    "landing": BY_PEOPLE | DELIVERIES | {"sent back": (Phase.WORKING, RunAgent)},
    "landing for a workflow": DELIVERIES
    | {"sent back": (Ending.KEPT, Finish), "withdrawn": (Ending.WITHDRAWN, Cancel)},
    "landed": dict.fromkeys(("redirected", "taken over"), (Ending.LANDED, FollowUp)),
    "followed up": {},
    "rejected": {"withdrawn": (Ending.WITHDRAWN, Cancel)},
    "dropped": {},
}


@pytest.mark.parametrize("state", STATES)
def test_every_event_in_every_state(state):
    outcomes = {}
    for name, event in EVENTS.items():
        try:
            change, action = advance(STATES[state], event)
        except InvalidState:
            continue
        outcomes[name] = change.ending or change.phase, type(action)
        assert change.round == STATES[state].round + (isinstance(action, RunAgent) and name != "adopted")
    assert outcomes == TABLE[state]


@pytest.mark.parametrize(
    ("named", "adopted"),
    [(Merge(""), Merge("main", "lander", last_rename=7)), (Merge("own"), Merge("own", "lander"))],
)
def test_a_change_is_adopted_once_and_keeps_its_own_target(named, adopted):
    change, action = advance(Change("a", Assignment(merge=named)), EVENTS["adopted"])

    assert (change.assignment.merge, action) == (adopted, RunAgent("agents"))
    with pytest.raises(InvalidState):
        advance(change, EVENTS["adopted"])


def test_later_rounds_keep_what_earlier_ones_have_collected():
    change, action = advance(LANDING, SentBack("conflict", Cause.CONFLICT, "Adds a list", has_failed=True))
    assert action == RunAgent(None, is_urgent=True)
    change, action = advance(change, Redirected("use a set", recipient="codex"))
    assert (action, change.returned.is_moved) == (RunAgent("codex"), True)
    change, _ = advance(change, Submitted(Work("agent/a", "cdef"), lands=True))
    change, action = advance(change, SentBack("conflict", Cause.CONFLICT, "Resolves it"))
    assert action == RunAgent("codex")
    assert change.returned == Returned(
        "agent/a",
        "cdef",
        why="conflict",
        summary="Adds a list",
        causes=(Cause.CONFLICT, Cause.REDO, Cause.CONFLICT),
        failed=("abcd",),
        requests=("use a set",),
    )


def test_a_follow_up_competes_with_nothing_and_keeps_its_request_from_scratch():
    attempt = replace(STATES["landed"], assignment=Assignment(merge=Merge("", attempts=("a", "b"))))
    _, action = advance(attempt, Redirected("add a test"))
    assert (attempt.contest, action.change.contest, action.change.follows) == ("a", None, "a")
    landing, _ = advance(action.change, Submitted(WORK, lands=True))
    assert restarted(landing) == action.change


def test_a_decision_about_a_proof_outlasts_rounds_and_retries():
    given = Assignment(proof=Proof("old"))
    change, _ = advance(replace(LANDING, assignment=given), ProofDecided(Proof("new")))
    change, _ = advance(change, Redirected("why", assignment=given))

    assert change.assignment.proof == restarted(change).assignment.proof == Proof("new")


@pytest.mark.parametrize(
    ("ending", "must_fail"), [(Ending.LANDED, False), (Ending.UNCHANGED, False), (Ending.KEPT, True)]
)
def test_a_follow_up_must_only_keep_a_proof_passing(ending, must_fail):
    delivered = replace(LANDING, assignment=Assignment(proof=Proof("command")), ending=ending)

    _, action = advance(delivered, Redirected("why"))

    assert action.change.assignment.proof == Proof("command", must_fail)
