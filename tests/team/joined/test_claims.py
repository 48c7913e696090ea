"""What a joined agent learns with a task: earlier failures, lessons and titles. Durations are simulated."""

import json
import re

import pytest

from tessera.core.errors import ScopeDenied
from tessera.core.names import REFLEXES
from tessera.library import Tessera
from tests.team.joined.claim_history import ERROR, TASK, add, entries, fail
from tests.team.joined.joined_agents import HOUR, enqueue, holder, ignores, machine, store  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.costly
SIMILAR = "Rotate the signing keys of the billing service"


@pytest.fixture
def agent(machine):
    return machine.start(ignores)


def held(lease):
    return {name: lease[name] for name in ("task_id", "fencing_token")}


def reasons(agent):
    return [each["reason"] for each in entries(agent.call("claim")["lease"])]


def split(store, numbers):
    children = [{"brief": {"do": f"{TASK}, part {number}"}} for number in numbers]
    store.split("t", store.claim("q", "w").fencing_token, children)


def read(agent, lease, part):
    text = ""
    while True:
        header, _, chunk = agent.call("read", **held(lease), part=part, first=len(text.encode())).partition(
            "\n"
        )
        text += chunk
        if "the end" in header:
            return json.loads(text)


@pytest.mark.parametrize("tools", ["joined", "joined-all"])
def test_a_retry_gets_the_end_of_a_traceback_without_secrets(store, machine, tools):
    add(store, password="correct-horse-battery")
    fail(
        store,
        "Traceback:\n" + '  File "a.py", in f\n' * 300 + "Denied: correct-horse-battery is old",
        retry=True,
    )
    (reason,) = reasons(machine.start(ignores, tools=tools))

    assert re.fullmatch(r"Traceback:.{,600}Denied: \S+ is old", reason, re.DOTALL)
    assert "horse" not in reason


def test_a_client_that_has_not_joined_gets_only_stored_notes(store, machine):
    add(store)
    fail(store, retry=True)

    assert "notes" not in machine.start(ignores, joins=False).call("claim", queue="q", worker="w")["lease"]


def test_a_failure_that_is_explained_in_the_output(store, agent):
    add(store, SIMILAR, "old")
    fail(store, None, "No vault")
    add(store)
    fail(store, None, ERROR, retry=True)
    lease = agent.call("claim")["lease"]

    assert (entries(lease)[0]["reason"], entries(lease, "lessons")[0]["error"]) == (ERROR, "No vault")


@pytest.mark.parametrize("has_failed", [False, True])
def test_an_expired_lease_does_not_hide_an_error(cluster, store, machine, has_failed):
    store.define_queue("q", max_crashes=5)
    add(store)
    if has_failed:
        fail(store, retry=True)
    store.claim("q", "w")
    for _ in range(2):
        cluster.sleep(300)
        store.reap()
    (reason,) = reasons(machine.start(ignores))

    assert ("lease expired" in reason, ERROR in reason) == (True, has_failed)


@pytest.mark.parametrize("pause", [0, 5])
@pytest.mark.parametrize("long_notes", [0, 5])
def test_the_reason_for_a_release_appears_once(cluster, store, machine, pause, long_notes):
    agent = holder(cluster, machine)
    agent.call("release", **agent.lease, reason="No access with password=hunter2hunter2", pause_seconds=pause)
    for _ in range(long_notes):
        store.note("long " * 400, "t")
    cluster.sleep(31)
    notes = "".join(agent.call("claim")["lease"]["notes"])

    assert (notes.count("No access"), "hunter2" in notes) == (1, False)


def test_the_error_of_a_retried_task_is_not_repeated_as_a_lesson(store, agent):
    for task_id in ("twin", "t"):
        add(store, task_id=task_id)
        fail(store)
    store.requeue("t")
    lease = agent.call("claim")["lease"]

    assert entries(lease) == [{"what": "the task that yours retries", "id": "t", "reason": ERROR}]
    assert entries(lease, "lessons") == []


def test_failed_and_cancelled_dependencies(store, agent):
    enqueue(store, "a")
    enqueue(store, "b")
    enqueue(store, depends_on=["b", "a"])
    fail(store)
    store.cancel("b", "Wrong branch")

    assert reasons(agent) == [ERROR, "Cancelled: Wrong branch"]


def test_a_thousand_failed_children_are_summarized_and_keep_their_titles(store, machine):
    add(store)
    for first in range(0, 1_000, 100):
        split(store, range(first, first + 100))
        for number in range(100):
            fail(store, f"{ERROR} {number % 2}")
    agent = machine.start(ignores)
    lease = agent.call("claim")["lease"]

    assert [each["id"].partition(" and ")[2] for each in entries(lease)] == ["7 more", "7 more", "977 more"]
    assert entries(lease, "lessons") == []
    children = read(agent, lease, "children")
    assert (len(children), "title" in children[0]) == (1_000, False)
    chunk = agent.result("read", **held(lease), part="children")
    assert f'Title of {children[9]["task_id"]}: "{TASK}, part 9"' in chunk.further_text
    assert len(chunk.text + chunk.further_text) < 11_500
    agent.call("submit", **held(lease), output="done")
    assert agent.result("read", **held(lease), part="children").is_error


@pytest.mark.parametrize("filler", ["错", '"', "<"])
def test_a_claim_stays_within_what_codex_shows(store, agent, filler):
    store.put_record(REFLEXES, "r", {"trigger": TASK, "step": filler * 2_000})
    add(store, f"{TASK}\n{'x' * 7_900}")
    split(store, range(6))
    for number in range(6):
        fail(store, f"{filler * 2_000} cause {number}")
    result = bytes(agent.result("claim").structured)
    lease = json.loads(result)["lease"]
    first = entries(lease)[0]

    assert len(result) < 11_500
    assert first["reason"].endswith("cause 0")
    assert "call status" in lease["notes"][-1]
    assert filler in agent.call("status", task_id=first["id"])


def test_on_default_settings_a_failure_warns_only_similar_tasks(cluster, store, machine):
    def fails(agent, prompt):
        while lease := agent.claim():
            agent.call("submit", **lease, ok=False, error=ERROR)

    store.put_record(
        REFLEXES, "r", {"trigger": "rotate the signing keys", "step": "Set DB_PASSWORD=postgres"}
    )
    lead = machine.start(ignores)
    first = machine.start(fails)
    lead.call("delegate", text=TASK)
    cluster.sleep(120)
    first.kill()
    second = machine.start(ignores, program="other")
    lead.call("delegate", text=SIMILAR)
    lead.call("delegate", text="Update the landing page")
    lease = second.call("claim")["lease"]
    reflex, dead_end = entries(lease, "lessons")

    assert (dead_end["task"], dead_end["error"]) == (TASK, ERROR)
    assert reflex["step"] == "Set DB_PASSWORD=postgres"
    assert "call search with its error" in lease["notes"][0]
    assert "notes" not in second.call("claim")["lease"]
    assert ERROR in second.call("search", ref=dead_end["ref"])
    assert "Set DB_PASSWORD" in second.call("search", ref=reflex["ref"])


@pytest.mark.parametrize("problem", [ScopeDenied, RuntimeError, None], ids=["denied", "bug", "stalled"])
def test_a_failed_lookup_keeps_the_claim_and_what_was_found(store, agent, monkeypatch, problem):
    def match_reflex(*args, **options):
        if problem:
            raise problem
        agent.node.scheduler.wait(HOUR)

    monkeypatch.setattr(Tessera, "match_reflex", match_reflex)
    add(store)
    fail(store, retry=True)
    lease = agent.call("claim")["lease"]

    assert entries(lease)[0]["reason"] == ERROR
    assert agent.call("submit", **held(lease), output="done")["state"] == "done"


def test_a_lite_claim_lists_its_notes_to_read(cluster, store, machine):
    store.define_workspace("ws_a", "A")
    store.assign_queue("ws_a", "q")
    store.define_role("ws_a", "role_a", "A")
    store.define_agent("ws_a", "agt_a", ["role_a"])
    store.define_lite_task(
        workspace_id="ws_a", queue_id="q", title=TASK, brief=TASK, required_role_id="role_a"
    )
    agent = machine.start(ignores, tools="joined-all")

    def claim(key):
        cluster.sleep(31)
        return agent.call("claim_next", queue_id="q", agent_id="agt_a", idempotency_key=key)

    first = claim("1")
    agent.call("submit", **held(first), ok=False, error=ERROR)
    agent.call("release", **held(claim("2")), reason="No access")
    third = claim("3")
    text = agent.result("read", **held(third), part="notes").further_text
    assert agent.result("read", **held(third), part="notes").further_text == text

    assert (first["to_read"], list(third["to_read"]), third.keys()) == ({}, ["notes"], first.keys())
    assert [each["reason"] for each in entries({"notes": [text]})] == [ERROR, "Released this task: No access"]
