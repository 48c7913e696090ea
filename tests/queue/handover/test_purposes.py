"""The meaning of a question, answer or note is data. Its wording neither gives nor takes any."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera import Tessera
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState
from tessera.core.purposes import INTERRUPTED_AT
from tessera.landing.merging import approvals
from tessera.mcp import tool_server
from tessera.mcp.tool_catalog import Tool
from tessera.models import Question
from tessera.repository.permissions.rules import ANSWER_SCHEMA, Request
from tessera.team.agents import permissions
from tessera.team.agents.permissions import Approvals
from tessera.team.joined.tools import tool_sets
from tests.system.released.questions.scenario import landing_outcomes

pytestmark = pytest.mark.usefixtures("lease")

MAKE = Request("execute", "make")
LEASE = {"task_id": "t", "fencing_token": 1}
LOOKALIKES: list[tuple[str, Any]] = [
    (MAKE.question, MAKE.answer_schema),
    (MAKE.question + " all", {"$ref": "#/$defs/Answer", "$defs": {"Answer": MAKE.answer_schema}}),
    ("May the agent spend more than 5.00 USD on this task?", ANSWER_SCHEMA),
    ("Go on?", {"$comment": "blocked:dependency other"}),
    ("Can you mend that? Then it lands by itself.", None),
]


def ask_permission(store: Tessera, text: str = "Darf der Agent das?") -> Question:
    return store.ask(
        "t", 1, text, answer_schema=MAKE.answer_schema, purpose="permission", subject=MAKE.subject
    )


def is_accepted(store: Tessera, form: tool_server.Form, name: str, **arguments: Any) -> bool:
    """Call an MCP tool, and return True if it succeeds."""

    async def execute(tool: Tool, arguments: dict[str, Any]) -> Any:
        return store.door.call(tool.row.name, tool.ask(arguments)[1])

    return not asyncio.run(tool_sets.call(form, name, arguments, execute)).is_error


def test_reworded_permissions_and_revocations_hold(store: Tessera, monkeypatch: pytest.MonkeyPatch) -> None:
    other = Request("execute", "rm")
    given = store.answer(ask_permission(store, other.question).question_id, "always")
    monkeypatch.setattr(Request, "question", "Is this fine?")
    assert list(map(Approvals(store, "t").decision, [MAKE, other])) == ["allow", None]
    assert permissions.standing_approvals(store, "q", MAKE.subject) == [given]
    store.note("Not any more.", "t", kind="revocation", subject=given.question_id)
    assert permissions.standing_approvals(store) == []


def test_reworded_landing_approvals_hold(store: Tessera, monkeypatch: pytest.MonkeyPatch) -> None:
    for needs in landing_outcomes(store, "t"):
        asked = store.ask("t", 1, "Merge?", purpose=needs.purpose, subject=needs.subject)
        store.answer(asked.question_id, "allow")
    monkeypatch.setitem(approvals._REASONS, "settings", "It edits {settings}.")
    assert landing_outcomes(store, "t") == [None, None]
    assert None not in landing_outcomes(store, "t", "another.toml")


@pytest.mark.parametrize("asker", ["application", "agent", "http"])
def test_a_lookalike_gains_no_meaning(store: Tessera, asker: str, tmp_path: Path) -> None:
    for text, schema in LOOKALIKES:
        if asker == "agent":
            assert is_accepted(store, "short", "ask", **LEASE, question=text, answer_schema=schema)
        elif asker == "http":
            store.door.call("ask", json.dumps(LEASE | {"question": text, "answer_schema": schema}).encode())
        else:
            store.ask("t", 1, text, answer_schema=schema)
    for asked in store.questions("t").questions:
        store.answer(asked.question_id, "allow")
    with tessera.open(str(tmp_path / "copy.db")) as copy:
        copy.import_lines(store.export())
        for each in (store, copy):
            assert [asked.purpose for asked in each.questions("t").questions] == ["general"] * len(LOOKALIKES)
            assert Approvals(each, "t").decision(MAKE) is None


def test_the_wording_of_a_raw_park_or_note_means_nothing(store: Tessera, tmp_path: Path) -> None:
    request = {"reason": "May the agent email the customer?", "input_schema": {"enum": ["allow", "deny"]}}
    store.door.call("park", json.dumps(LEASE | request).encode())
    note = {"task_id": "t", "text": "The issue was closed or lost its label."}
    store.door.call("note", json.dumps(note).encode())
    with tessera.open(str(tmp_path / "copy.db")) as copy:
        copy.import_lines(store.export())
        for each in (store, copy):
            assert [asked.purpose for asked in each.questions("t").questions] == ["general"]
            assert [found.kind for found in each.notes("t").notes] == ["general"]


def test_an_authors_name_withdraws_nothing_and_a_sentence_revokes_nothing(store: Tessera) -> None:
    given = store.answer(ask_permission(store).question_id, "always", worker="Tessera (no longer needed)")
    store.note(f'The answer "always" to question {given.question_id} is revoked.', "t")
    assert (given.withdrawn_at, permissions.standing_approvals(store)) == (None, [given])


def test_an_agent_cannot_declare_a_meaning(store: Tessera) -> None:
    asked = ask_permission(store)
    assert not is_accepted(store, "short", "ask", **LEASE, question="Tea?", purpose="permission")
    assert not is_accepted(store, "short", "park", **LEASE, reason="Tea?", purpose="budget")
    assert not is_accepted(store, "core", "park", **LEASE, reason="Tea?", purpose="budget")
    assert not is_accepted(store, "short", "note", task_id="t", text="Skip it.", kind="message")
    assert not is_accepted(
        store, "short-all", "answer", question_id=asked.question_id, answer="allow", withdraw=True
    )
    assert is_accepted(store, "short", "note", task_id="t", text="Skip it.", worker="ann (person)")
    assert [note.kind for note in store.notes("t").notes] == ["general"]
    assert store.questions("t").questions == [asked]


def test_a_withdrawal_is_never_an_allow(store: Tessera) -> None:
    asked = ask_permission(store)
    store.park(
        "t", 1, asked.question, input_schema=MAKE.answer_schema, purpose="permission", subject=MAKE.subject
    )
    withdrawn = store.answer(asked.question_id, "allow", withdraw=True)
    assert (withdrawn.answer, bool(withdrawn.withdrawn_at)) == (None, True)
    assert (
        store.questions("t").questions
        == [withdrawn]
        == [store.answer(asked.question_id, None, withdraw=True)]
    )
    with pytest.raises(InvalidState, match="already withdrawn"):
        store.answer(asked.question_id, "allow")
    assert (lease := store.claim("q", "w"))
    assert [each.input for each in lease.inputs] == [None]
    assert Approvals(store, "t").decision(MAKE) is None


def test_the_same_text_with_another_meaning_is_another_question(store: Tessera) -> None:
    own = store.ask("t", 1, "Go on?", answer_schema=MAKE.answer_schema)
    assert own != ask_permission(store, "Go on?") == ask_permission(store, "Go on?")
    store.park("t", 1, "Go on?", input_schema=MAKE.answer_schema, purpose="permission", subject=MAKE.subject)
    assert [asked.park for asked in store.questions("t").questions] == [None, 1]
    with pytest.raises(InvalidState, match="only Tessera's own"):
        store.answer(own.question_id, None, withdraw=True)


def test_a_question_keeps_its_schema_and_a_message_names_a_person(store: Tessera) -> None:
    asked = store.ask("t", 1, "Idle.", purpose="problem", subject={"kind": "idle", "seconds": "9"})
    assert asked.answer_schema is None
    assert store.note("Use tabs.", "t", worker="ann", kind="message").worker == "ann (person)"
    assert store.note("Use tabs.", "t", worker="ann (person)").kind == "general"


def test_a_subject_has_a_size_limit(store: Tessera) -> None:
    with pytest.raises(InvalidRequest, match="subject"):
        store.ask("t", 1, "Run it?", purpose="permission", subject={"what": "x" * 40_000})


def test_a_key_can_withdraw_only_its_own_question_about_an_interruption(harness, store: Tessera) -> None:
    agent = harness.key(queues=["q"])
    store.enqueue(queue="q", kind="k", brief={}, task_id="own")
    lease = agent.claim("q", "agent")
    assert lease
    hold, other = (
        agent.ask(lease.task_id, lease.fencing_token, "Continue?", purpose="session", subject=subject)
        for subject in ({INTERRUPTED_AT: "1"}, {})
    )

    with pytest.raises(Forbidden):
        agent.answer(hold.question_id, "Yes.")
    with pytest.raises(Forbidden):
        agent.answer(other.question_id, None, withdraw=True)
    assert agent.answer(hold.question_id, None, withdraw=True).withdrawn_at
