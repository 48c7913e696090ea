"""An agent's tools act only on its own task, and approvals come only from people's answers."""

from __future__ import annotations

import json
import os
import pwd
import shlex
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.changes.events import Submitted
from tessera.core.errors import Forbidden, NotFound
from tessera.landing.lifecycle import held_change
from tessera.queue.models import Lease
from tessera.repository import config
from tessera.repository.config import Agents
from tessera.repository.permissions.rules import ANSWER_SCHEMA, Request
from tessera.team.agents.agent_tools import ToolSocket
from tessera.team.agents.launching.programs import TESSERA
from tessera.team.agents.permissions import Approvals
from tessera.worker import Context, Worker
from tessera.worker.agent_runs import AgentRun, record_job
from tests.support.team.in_process import invoke, worker_for
from tests.support.team.mcp_client import McpClient, start
from tests.support.team.project import AGENT, Project

BEYOND_ITS_TASK: list[tuple[str, dict[str, Any]]] = [
    ("heartbeat", {"checkpoint": {"decided": {"execute touch marker": "allow"}}}),
    ("heartbeat", {"task_id": "other", "fencing_token": 1}),
    ("read", {"task_id": "other", "fencing_token": 1, "part": "brief"}),
    ("note", {"text": "Hello.", "task_id": "other"}),
    ("note", {"text": "Hello.", "queue": "fixes"}),
    ("overview", {"queue": "agent-limits"}),
    ("split", {"children": [{"brief": {}, "queue": "fixes.landing"}]}),
    ("split", {"children": [{"brief": {}, "kind": "deploy"}]}),
    ("split", {"children": [{"brief": {}, "task_id": "chosen"}]}),
    ("split", {"children": [{"brief": {}, "alone": []}]}),
    ("split", {"children": [{"brief": {"not_landed": {"branch": "main", "commit": "abcd"}}}]}),
    ("split", {"children": [{"brief": {"tessera_call": {"change": {"target": "main"}}}}]}),
    ("split", {"children": [{"brief": {"plan_item": {"file": "TODO.md"}}}]}),
]


def test_tools_act_only_on_the_lease_that_they_are_bound_to(project: Project, tmp_path: Path) -> None:
    store = project.store
    scratch = tmp_path / ("long" * 30)
    worked = []
    scratch.mkdir()
    project.task("other")
    other = store.claim("fixes", "ann")
    foreign = store.ask("other", other.fencing_token, "May the agent run this? cat secret").question_id
    project.task("own")

    def work(lease: Lease, context: Context) -> None:
        held_change.hold(context)
        with tools.serving(context):
            for name, arguments in BEYOND_ITS_TASK:
                assert '"code":"forbidden"' in agent.call(name, **arguments), (name, arguments)
            for name in ("answer", "resume", "submit", "claim", "enqueue", "advance_code_change"):
                assert "unknown tool" in agent.call(name)
            with pytest.raises(Forbidden):
                commands.answer(foreign, "allow")
            with pytest.raises(Forbidden):
                commands.register_job("own", lease.fencing_token, "job", "model")
            with pytest.raises(Forbidden):
                commands.advance_code_change("own", Submitted(None, False), fencing_token=lease.fencing_token)
            with pytest.raises(NotFound):
                commands.question(foreign)
            overview = agent.call("overview")
            assert "other | leased" in overview
            assert foreign not in overview
            assert "secret" not in overview

            assert agent.call("note", text="Found it.", worker="ann") == "Noted."
            question = json.loads(agent.call("ask", question="Which port?"))["question_id"]
            store.answer(question, 8080)
            assert '"answer":8080' in agent.call("heartbeat", task_id="own", fencing_token=7, renew=True)
            assert commands.task("own").fencing_token == lease.fencing_token
            assert "script" in agent.call("read", part="brief")
            worked.extend(json.loads(agent.call("split", children=[{"brief": {"do": "it"}}]))["children"])
            assert '"code":"stale_lease"' in agent.call("note", text="Too late.")

    with ToolSocket(scratch) as tools, start(tools.command, {}) as relay:
        agent = McpClient(relay)
        commands = tessera.open(f"task://{tools.path}")
        assert set(agent.tools()) == {
            "ask",
            "heartbeat",
            "match_reflex",
            "note",
            "overview",
            "park",
            "read",
            "read_noun",
            "report",
            "search_nouns",
            "split",
        }
        worker = Worker("fixes", store, name="w")
        worker.handles()(work)
        worker.run(once=True)
        assert "you have no task" in agent.call("note", text="Between tasks.")
        tools.close()
        assert relay.wait() == 0

    assert store.task("own").children == worked != []
    assert [(note.task_id, note.worker, note.text) for note in store.notes().notes] == [
        ("own", "w", "Found it.")
    ]
    assert store.question(foreign).answered_at is None
    assert store.handover("own").checkpoint is None


@pytest.mark.costly
def test_held_tools_cannot_answer_or_write_the_checkpoint(project: Project) -> None:
    project.task("a")
    lease = {"task_id": "a", "fencing_token": project.store.claim("fixes", "w").fencing_token}
    with start([*TESSERA, "mcp", "stdio", "--short", "--held"], project.env) as server:
        agent = McpClient(server)
        assert "answer" not in agent.tools()
        assert "checkpoint" not in agent.tools()["heartbeat"]
        assert "unknown tool" in agent.call("answer", question_id="q", answer="allow")
        assert "belongs to its worker" in agent.call("heartbeat", **lease, checkpoint={})
        assert agent.call("note", task_id="a", text="Hello.") == "Noted."


@pytest.mark.external
def test_a_command_in_a_sandbox_reaches_only_its_task(project: Project) -> None:
    command = shlex.join(TESSERA)
    script = f"""set -e
        test -r "$TESSERA_LEASE_FILE"
        {command} notes add "$TESSERA_STORE" --task "$TESSERA_TASK_ID" > /dev/null
        ! {command} submit "$TESSERA_TASK_ID" "$TESSERA_FENCING_TOKEN" '{{}}' 2>&1
    """
    project.task("a")
    with worker_for(project, Agents(command=script), [], sandbox=config.Sandbox()) as worker:
        worker.run_once()
    (output,) = project.outputs("a")
    assert "not available to an agent" in output["answer"]
    assert project.store.notes("a").notes[0].text.startswith("task:///")


def test_only_a_persons_answer_approves_a_request(project: Project) -> None:
    """An earlier release's `decided` entries count only as far as the task's questions confirm them."""
    store = project.store
    marker = project.path.with_name("marker")
    project.task("a", "run cp README asked", f"run touch {marker}", "say Done.")
    with worker_for(project, Agents(AGENT, answer_wait_seconds=0), []) as worker:
        park_for_approval(project, Request("execute", "cp README asked"))
        invoke(project, "resume", "a", '"allow"')
        lease = store.claim("fixes", "w")
        place = {
            "path": "/nowhere",
            "branch": "tessera/a/1",
            "base": project.git("rev-parse", "main").strip(),
        }
        saved = {"program": "p", "session": "", "worktree": place, "failures": 0, "parks": 1}
        decided = {"execute cp README asked": "allow", f"execute touch {marker}": "allow"}
        store.heartbeat("a", lease.fencing_token, checkpoint={**saved, "decided": decided})
        store.release("a", lease.fencing_token)
        worker.run_once()
    first, second = store.questions("a").questions
    assert first.answered_by == f"{pwd.getpwuid(os.getuid()).pw_name} (tessera resume)"
    assert (second.question, second.answered_at) == (f"May the agent run this? touch {marker}", None)
    assert not marker.exists()


def park_for_approval(project: Project, request: Request, answer: str | None = None) -> None:
    """Claim the next task and park it as a worker does."""
    lease = project.store.claim("fixes", "w")
    project.store.park(
        lease.task_id,
        lease.fencing_token,
        request.question,
        input_schema=ANSWER_SCHEMA,
        purpose=request.purpose,
        subject=request.subject,
    )
    if answer is not None:
        project.store.resume(lease.task_id, answer)


def test_a_question_in_the_words_of_a_request_approves_nothing(project: Project) -> None:
    request = Request("execute", "rm")
    project.task("a")
    lease = project.store.claim("fixes", "w")
    project.store.park("a", lease.fencing_token, request.question, input_schema=ANSWER_SCHEMA)
    project.store.resume("a", "allow")

    assert Approvals(project.store, "a").decision(request) is None


def test_a_requeued_task_keeps_only_its_permissions(project: Project) -> None:
    store = project.store
    requests = [
        Request("execute", "make"),
        Request("execute", "rm"),
        Request("spend", "more than 2.00 USD on this task"),
    ]
    project.task("a")
    for request, answer in zip(requests, ("allow", "refuse", "allow"), strict=True):
        park_for_approval(project, request, answer)
    while lease := store.claim("fixes", "w"):
        store.submit("a", lease.fencing_token, None, f"a:{lease.fencing_token}", ok=False, error="failed")
    assert list(map(Approvals(store, "a").decision, requests)) == ["allow", "refuse", "allow"]
    assert list(map(Approvals(store, store.requeue("a")).decision, requests)) == ["allow", None, None]


@pytest.mark.external
def test_subtasks_share_their_parents_budget(project: Project) -> None:
    store = project.store
    project.task("a")
    lease = store.claim("fixes", "w")
    record_job(store, lease, AgentRun("session", "model", cost_usd=3), ok=True)
    first, second = store.split("a", lease.fencing_token, [{"brief": {}}, {"brief": {}, "after": [0]}])
    agents = Agents(command="echo Done.", task_usd=2)
    with worker_for(project, agents, []) as worker:
        worker.run_once()
        (question,) = store.questions(first).questions
        assert question.question == "May the agent spend more than 2.00 USD on this task?"
        store.answer(question.question_id, "allow")
        worker.run_once()
        worker.run_once()
    assert store.task(second).state == "done"
