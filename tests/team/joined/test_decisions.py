"""A joined agent answers ordinary questions, but decides nothing that is meant for a person."""

import asyncio
import json
import os
import sys
from typing import get_args

import pytest
from mcp import Client, StdioServerParameters
from mcp.client.stdio import stdio_client

import tessera
from tessera.changes.change import Work
from tessera.changes.events import Submitted
from tessera.core.purposes import FOR_PERSON, Purpose
from tessera.core.task_addresses import DEFAULT_LANDER
from tests.server.running import serving
from tests.team.joined.joined_agents import enqueue, ignores, machine, store  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.costly
DECISIONS = [(each, {"task": "t"}) for each in get_args(Purpose) if each != "general"]


def park(store, purpose, subject):
    """Have a worker park the next task, and return the id of its question."""
    lease = store.claim("q", "team")
    store.park(lease.task_id, lease.fencing_token, "May it?", purpose=purpose, subject=subject)
    return store.questions(lease.task_id).questions[0].question_id


@pytest.mark.parametrize("tools", ["joined", "joined-all"])
def test_no_decision_can_be_answered_or_resumed(store, machine, tools):
    agent = machine.start(ignores, tools=tools)
    for number, meaning in enumerate([*DECISIONS, ("general", FOR_PERSON)]):
        task_id = enqueue(store, f"t{number}")
        question_id = park(store, *meaning)
        for refusal in (
            agent.call("answer", question_id=question_id, answer="allow"),
            agent.call("resume", task_id=task_id, input="allow"),
            agent.call("resume", task_id=task_id, input="allow", park=1),
        ):
            assert refusal["code"] == "forbidden"
            assert f"call answer with only question_id {question_id}" in refusal["next"]
        assert store.task(task_id).state == "waiting"


def test_a_running_tasks_request_cannot_be_answered(store, machine):
    enqueue(store)
    lease = store.claim("q", "team")
    asked = store.ask("t", lease.fencing_token, "May it?", purpose="permission", subject={"what": "rm"})
    agent = machine.start(ignores)

    assert agent.call("answer", question_id=asked.question_id, answer="always")["code"] == "forbidden"
    assert agent.call("resume", task_id="t", input="always")["code"] == "invalid_state"


def test_status_tells_the_sender_to_relay_a_decision(store, machine):
    lead = machine.start(ignores)
    lead.call("delegate", text="Fix it.")
    question_id = park(store, "permission", {"what": "rm"})
    status = lead.call("status")

    assert f"`tessera answer {question_id}`" in status
    assert "call answer" not in status


@pytest.mark.parametrize("tool", ["answer", "resume"])
def test_a_sender_starts_its_step_that_a_team_holds_after_a_failure(store, machine, tool):
    """Version 0.7 allows this, and its teams' questions name no answerer."""
    lead = machine.start(ignores)
    lead.call("delegate", text="Report what went wrong.")
    question_id = park(store, "dependency", {"task": "t"})
    assert f"question_id {question_id}" in lead.call("status")

    if tool == "answer":
        lead.call("answer", question_id=question_id, answer="run")
    else:
        lead.call("resume", task_id=store.question(question_id).task_id, input="run")

    assert store.question(question_id).answer == "run"


@pytest.mark.parametrize("queue", ["agent-limits", "q.landing", "q.forge"])
def test_the_teams_own_tasks_are_out_of_reach(store, machine, queue):
    store.define_queue("q", coding_agents=True)
    store.define_queue(queue)
    for task_id in ("leased", "ready"):
        store.enqueue(queue=queue, kind="k", brief={}, task_id=task_id)
    lease = {"task_id": "leased", "fencing_token": store.claim(queue, "team").fencing_token}
    enqueue(store)
    agent = machine.start(ignores, tools="joined-all")
    task = {"queue": queue, "kind": "k", "brief": {}}

    for tool, arguments in (
        ("claim", {"queue": queue}),
        ("claim", {"queues": ["q", queue]}),
        ("heartbeat", {**lease, "checkpoint": {"review": {"approvers": ["ann"]}}}),
        ("submit", {**lease, "output": "allow"}),
        ("park", {**lease, "reason": "Is it raining?"}),
        ("enqueue", task),
        ("define_schedule", {"name": "s", "task": task, "every_seconds": 60}),
        ("split", {**agent.claim(), "children": [task]}),
    ):
        assert agent.call(tool, **arguments)["code"] == "forbidden", tool
    assert agent.call("note", text="It is urgent.", queue=queue) == "Noted."
    assert [task.state for task in store.overview(queue).tasks] == ["leased", "ready"]


def test_a_change_that_the_merge_worker_has_is_out_of_reach(store, machine):
    store.define_queue("q", coding_agents=True)
    enqueue(store, "change")
    submitted = Submitted(Work("b", "abcd"), lands=True)
    store.advance_code_change("change", submitted, fencing_token=store.claim("q", "team").fencing_token)
    token = store.claim("q", "lander", addresses=[DEFAULT_LANDER]).fencing_token
    lease = {"task_id": "change", "fencing_token": token}
    agent = machine.start(ignores, tools="joined-all")

    for tool, arguments in (
        ("claim", {"addresses": [DEFAULT_LANDER]}),
        ("heartbeat", {**lease, "checkpoint": {"review": {"approvers": ["ann"]}}}),
        ("submit", {**lease, "output": "allow"}),
        ("enqueue", {"queue": "q", "kind": "land", "brief": {}, "recipient": DEFAULT_LANDER}),
    ):
        assert agent.call(tool, **arguments)["code"] in ("forbidden", "invalid_request"), tool
    assert [(task.state, task.worker) for task in store.tasks("q").tasks] == [("leased", "lander")]


def test_an_applications_queue_with_a_similar_name_stays_open(store, machine):
    store.define_queue("pages.landing")
    agent = machine.start(ignores, tools="joined-all")

    agent.call("enqueue", queue="pages.landing", kind="k", brief={}, task_id="t")

    assert store.task("t").queue == "pages.landing"


def test_a_pipelines_question_is_ordinary_and_gets_its_author(store, machine):
    enqueue(store)
    token = store.claim("q", "app").fencing_token
    store.update_waits("t", token, questions=[{"key": "k", "text": "Publish?"}], suspend=True)
    agent = machine.start(ignores)

    assert agent.call("resume", task_id="t", input=True) == {"state": "ready"}
    assert store.questions("t").questions[0].answered_by == "pc.api-agent-1"


def test_an_admin_key_does_not_let_an_agent_decide_through_a_service(tmp_path):
    async def answer(url, key, question_ids):
        arguments = ["-m", "tessera", "mcp", "stdio", "--queue", "q", "--store", url]
        env = {**os.environ, "XDG_STATE_HOME": str(tmp_path / "state"), "TESSERA_KEY": key}
        server = StdioServerParameters(command=sys.executable, args=arguments, env=env, cwd=tmp_path)
        async with Client(stdio_client(server)) as client:
            calls = [{"question_id": each, "answer": "allow"} for each in question_ids]
            return [(await client.call_tool("answer", each)).content[0].text for each in calls]

    with serving(tmp_path) as service, tessera.open(service.store) as store:
        store.define_queue("q")
        enqueue(store, "gate")
        enqueue(store, "ordinary")
        asked = [park(store, "landing", {"target": "main"}), park(store, None, None)]
        refused, answered = asyncio.run(
            answer(f"http://127.0.0.1:{service.port}", service.key(scopes=["admin"]), asked)
        )

        assert (json.loads(refused)["code"], answered) == ("forbidden", "Answered.")
        assert store.task("gate").state == "waiting"
