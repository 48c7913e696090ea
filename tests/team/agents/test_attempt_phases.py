"""An attempt's phase decides its next step, and the checkpoints of earlier releases get one."""

from __future__ import annotations

import msgspec
import pytest

from tessera.landing.lifecycle import agent_checkpoint
from tessera.landing.lifecycle.agent_checkpoint import (
    Asking,
    AwaitsFallback,
    Committed,
    Facts,
    Query,
    Report,
    Reported,
    Reporting,
    Step,
    Undecided,
    Working,
    next_step,
)
from tessera.repository.permissions.rules import Request

REPORT = Report("done", "Added.", "digest")
REQUEST = Request("execute", "make")
WORKTREE = {"path": "/w", "branch": "tessera/a/1", "base": "abcd"}
CORE = {"program": "claude", "session": "s", "worktree": WORKTREE, "failures": 0, "parks": 0}
UNSET = {"asked": None, "finished": None, "answer": None, "report": None, "undecided": None, "request": ""}


@pytest.mark.parametrize(
    ("phase", "facts", "step"),
    [
        (Working(), Facts(), Step.RUN_AGENT),
        (Asking(REQUEST), Facts(), Step.RUN_AGENT),
        (AwaitsFallback(), Facts(), Step.RUN_AGENT),
        (Undecided(REPORT), Facts(changes="digest"), Step.RUN_AGENT),
        (Reporting(REPORT), Facts(changes="digest"), Step.CONCLUDE),
        (Reporting(REPORT), Facts(changes="other"), Step.RUN_AGENT),
        (Reported("Added."), Facts(has_unread_messages=True), Step.COMMIT),
        (Committed("Added.", "beef"), Facts(), Step.SUBMIT),
        (Committed("Added.", "beef"), Facts(has_unread_messages=True), Step.RUN_AGENT),
    ],
)
def test_the_next_step(phase, facts, step):
    assert next_step(phase, facts) is step


@pytest.mark.parametrize(
    ("fields", "phase"),
    [
        ({"decided": {}}, Working()),
        ({"awaits_fallback": True}, AwaitsFallback()),
        ({"asked": REQUEST, "report": REPORT}, Asking(REQUEST)),
        ({"report": REPORT, "awaits_fallback": True}, Reporting(REPORT)),
        ({"undecided": REPORT}, Undecided(REPORT)),
        ({"answer": ""}, Reported("")),
        ({"answer": "Added.", "outcome": "done", "asked": REQUEST}, Reported("Added.", "done")),
        ({"finished": {"answer": "Added.", "commit": "beef"}}, Committed("Added.", "beef")),
        (
            {"finished": {"answer": "No.", "commit": "beef", "message": "m"}, "is_reply": True},
            Committed("No.", "beef", "m", is_reply=True),
        ),
    ],
)
@pytest.mark.parametrize("others", [{}, UNSET])
def test_an_earlier_releases_checkpoint_gets_its_phase(fields, phase, others):
    saved = agent_checkpoint.read(msgspec.to_builtins(CORE | others | fields))

    assert (saved.phase, saved.session) == (phase, "s")
    assert agent_checkpoint.read(msgspec.to_builtins(saved)) == saved


def test_an_earlier_releases_request_keeps_the_agents_claim():
    saved = agent_checkpoint.read(CORE | {"request": "Ignored?", "claimed": "Added.", "outcome": "done"})

    assert (saved.phase, saved.query) == (Working(), Query("Ignored?", Reported("Added.", "done")))


@pytest.mark.parametrize("stored", [None, "text", {"step": 1}, CORE | {"finished": {}}])
def test_another_programs_checkpoint_is_ignored(stored):
    assert agent_checkpoint.read(stored) is None
