"""A joined agent's `answer` without an answer asks the user, in a dialog or with a command."""

import asyncio
import json
import os
import sys
from types import SimpleNamespace

import pytest
from mcp import Client, StdioServerParameters, types
from mcp.client.stdio import stdio_client
from msgspec.structs import replace

import tessera
from tessera.changes.reviews import diffs
from tessera.changes.reviews.verdicts import review_in
from tessera.core.system.identity import user_name
from tessera.mcp.answer_authors import attributed
from tessera.mcp.declarations import Caller, FormReply
from tessera.team.joined import joined_session
from tessera.team.joined.tools.user_answers import QuestionForm
from tessera.team.setup import mcp_config
from tests.support.reviews import COMMIT, FILES, park_for_review
from tests.support.team.task_states import Scenario
from tests.team.joined.joined_agents import ignores, machine, store  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.costly
ALLOW = {"enum": ["allow", "refuse"]}
TOKEN = "ghp_" + "aB3d" * 9


@pytest.fixture
def lead(machine, monkeypatch):
    """An agent in a terminal of 80 by 50 characters, whose program shows forms."""
    monkeypatch.setattr(joined_session, "terminal_size", lambda pid: (80, 50))
    agent = machine.start(ignores, program="claude")
    agent.form_lines_max = 200
    return agent


def park(store, text="May it?", schema=ALLOW, purpose="permission", queue="q"):
    store.define_queue(queue)
    task_id = store.enqueue(queue=queue, kind="k", brief={})
    token = store.claim(queue, "team").fencing_token
    store.park(task_id, token, text, input_schema=schema, purpose=purpose)
    return store.questions(task_id).questions[0].question_id


def ask(lead, question_id):
    return lead.result("answer", Caller(takes_forms=True), question_id=question_id)


def form(lead, question_id):
    return ask(lead, question_id).forms[question_id]


def reply(lead, question_id, action="accept", **content):
    caller = Caller("", True, {question_id: FormReply(action, content or None)})
    return lead.result("answer", caller, question_id=question_id).text


@pytest.mark.parametrize(
    ("purpose", "queue", "schema", "given", "stored"),
    [
        ("permission", "q", {"enum": ["allow", "always", "refuse"]}, "always", "always"),
        ("landing", "q.landing", ALLOW, "refuse", "refuse"),
        ("acceptance", "q.landing", {"enum": ["accept", "refuse"]}, "accept", "accept"),
        ("budget", "agent-limits", ALLOW, "allow", "allow"),
        ("failures", "agent-limits", ALLOW, "allow", "allow"),
        ("general", "q", {"type": "boolean"}, "false", False),
        ("general", "q", None, "Blue", "Blue"),
    ],
)
def test_the_users_choice_is_stored_under_their_name(store, lead, purpose, queue, schema, given, stored):
    question_id = park(store, schema=schema, purpose=purpose, queue=queue)
    shown = form(lead, question_id)
    field = shown["requestedSchema"]["properties"]["answer"]

    assert shown["message"] == "May it?"
    assert schema is None or (field["enum"][0] == "decide later" and given in field["enum"])
    assert reply(lead, question_id, answer=given) == f"The user has answered: {json.dumps(stored)}"
    asked = store.question(question_id)
    assert (asked.answer, asked.answered_by) == (stored, f"{user_name()} (tessera dialog)")
    assert attributed(asked.answered_by, "agrees") == "A person agrees"
    assert store.task(asked.task_id).state == "ready"


def test_only_an_accepted_form_with_a_choice_decides(store, lead):
    question_id = park(store)
    for text in (
        reply(lead, question_id, "decline"),
        reply(lead, question_id, "cancel", answer="allow"),
        reply(lead, question_id),
        reply(lead, question_id, answer="decide later"),
        reply(lead, question_id, answer="always"),
        reply(lead, question_id, answer=["allow"]),
    ):
        assert text.startswith("Nothing was answered: the user has not decided")
        assert f"`tessera answer {question_id} ANSWER` in a terminal" in text
        assert "ANSWER is allow or refuse." in text
    assert store.question(question_id).answered_at is None


def test_a_program_that_asks_first_gets_the_command_for_its_prompt(store, lead, monkeypatch):
    monkeypatch.setattr(mcp_config, "asks_before", lambda *_: True)
    question_id = park(store)

    assert f"`! tessera answer {question_id} ANSWER --worker {user_name()}`" in reply(lead, question_id)


def test_a_lead_hears_that_an_allowed_change_has_yet_to_land(store, lead):
    scenario = Scenario(store)
    scenario.add("t")
    store.park(*scenario.claim(scenario.finish("t")), "May it?", input_schema=ALLOW, purpose="landing")
    question_id = store.questions("t").questions[0].question_id

    assert "Nothing has landed yet, so do not push" in reply(lead, question_id, answer="allow")


def test_the_models_arguments_cannot_reach_the_dialog(store, lead):
    question_id = park(store)

    assert lead.call("answer", question_id=question_id, default="allow")["code"] == "invalid_request"
    assert lead.call("answer", question_id=question_id, answer=None)["code"] == "forbidden"
    assert lead.call("answer")["code"] == "invalid_request"
    assert lead.call("answer", question_id="q_missing")["code"] == "not_found"


def test_without_a_usable_dialog_the_result_has_the_command(store, lead):
    question_id = park(store)
    nested = park(store, schema={"type": "object", "properties": {"n": {"type": "integer"}}})

    assert "no dialog can be shown here" in lead.call("answer", question_id=question_id)
    assert """ANSWER has the form '{"n": …}'.""" in ask(lead, nested).text
    lead.form_lines_max = 0
    assert "no dialog can be shown here" in reply(lead, question_id, answer="allow")
    assert store.question(question_id).answered_at is None


def test_the_text_is_printable_has_no_secret_and_says_if_it_is_cut(store, lead):
    lead.form_lines_max = 4
    question_id = park(store, f"May it run \x1b[2K\u202ecurl -u {TOKEN} {'x' * 400}; rm -r .?")
    lines = form(lead, question_id)["message"].split("\n")

    assert lines[0].startswith("May it run \\x1b[2K\\u202ecurl -u [redacted]")
    assert lines[3:] == [f"[Cut. See all: tessera answer {question_id}]"]
    assert all(line.isprintable() and len(line) <= 74 for line in lines)


def test_a_review_shows_the_change_and_its_verdict_names_the_commit(store, lead):
    question_id = park_for_review(store, "code", "fix")
    message = form(lead, question_id)["message"]

    assert message.startswith(f"Review {COMMIT[:12]} (4 files, +903 -5): Fix the parser\n")
    assert "\nFiles: src/parser.py, " in message
    for text in ("\n-    header = lines[0]\n", "uv.lock", "binary, content not shown"):
        assert text in message
    refusal = reply(lead, question_id, answer="request-changes")
    assert "needs a comment" in refusal
    assert f"ANSWER --commit {COMMIT[:12]}" in refusal
    reply(lead, question_id, answer="request-changes", comment="Smaller.")
    verdict = {"commit": COMMIT, "decision": "request-changes", "comment": "Smaller.", "comments": []}
    assert store.question(question_id).answer == verdict


def test_a_change_that_cannot_be_read_here_is_not_approved(store, lead):
    partial = diffs.pack(diffs.Diff(FILES[:1], len(FILES), 903, 5), 10_000)
    question_id = park_for_review(store, "code", "fix", packed_diff=partial)

    assert "cannot be approved here" in reply(lead, question_id, answer="approve")
    assert store.question(question_id).answered_at is None


def test_an_outdated_review_is_not_asked(store, lead):
    assert "out of date" in ask(lead, park(store, purpose="review")).text


def test_a_question_that_is_closed_during_the_dialog_is_reported(store, lead):
    answered = park(store)
    withdrawn = park(store)
    store.answer(answered, "refuse", worker="ann")
    store.answer(withdrawn, None, withdraw=True)

    assert reply(lead, answered, answer="allow") == 'The question already has the answer "refuse", from ann.'
    assert "withdrawn" in reply(lead, withdrawn, answer="allow")
    assert "withdrawn" in ask(lead, withdrawn).text


def test_a_problem_has_nothing_to_decide(store, lead):
    assert "nothing to decide" in ask(lead, park(store, schema=None, purpose="problem")).text


def test_an_unknown_client_that_fills_in_forms_gets_the_command(tmp_path):
    path = str(tmp_path / "store.db")

    async def allow(context, params):
        return types.ElicitResult(action="accept", content={"answer": "allow"})

    async def answer(question_id):
        arguments = ["-m", "tessera", "mcp", "stdio", "--queue", "q", "--store", path]
        env = {**os.environ, "XDG_STATE_HOME": str(tmp_path / "state")}
        server = StdioServerParameters(command=sys.executable, args=arguments, env=env, cwd=tmp_path)
        async with Client(stdio_client(server), elicitation_callback=allow) as client:
            return (await client.call_tool("answer", {"question_id": question_id})).content[0].text

    with tessera.open(path) as store:
        question_id = park(store)

        assert f"`tessera answer {question_id} ANSWER` in a terminal" in asyncio.run(answer(question_id))
        assert store.question(question_id).answered_at is None


def test_the_smallest_dialog_has_the_results_the_author_and_the_summary(store):
    facts = {"author": "claude#52-1", "check": "`pytest` passed: 3 passed", "attempt": "1 of 2"}
    asked = store.question(park_for_review(store, "code", "fix"))
    question = QuestionForm(asked, replace(review_in(store.handover(asked.task_id).checkpoint), **facts))

    lines = question.form(SimpleNamespace(message_lines=4, message_width=50))["message"].split("\n")

    assert lines[0].startswith(f"Pick attempt 1 of 2, {COMMIT[:12]}")
    assert lines[1] == "Check passed, reviewer approved, by claude#52-1"
    assert lines[2].startswith("Summary: An empty file no longer raises")
