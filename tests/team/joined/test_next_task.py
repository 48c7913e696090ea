"""`next_task` submits and claims in one call, and the last result is a marked message."""

import json
import re

import pytest

from tests.team.joined.joined_agents import delegate, enqueue, ignores, machine, outcome, store  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.costly


def lease_in(text):
    found = re.search(r'^\{"lease":\{.*', text, re.MULTILINE)
    return found and {name: json.loads(found[0])["lease"][name] for name in ("task_id", "fencing_token")}


@pytest.fixture
def worker(cluster, machine):
    """An agent that has been told to write its result."""
    agent = machine.start(ignores)
    agent.status = "busy"
    agent.task_id = delegate(machine.start(ignores))
    text = agent.call("next_task")
    agent.lease = lease_in(text)
    assert f'"RESULT {agent.task_id}:"' in text
    cluster.sleep(1)
    return agent


def say(cluster, agent, message):
    agent.chat(message)
    agent.status = "idle"
    cluster.sleep(1)


@pytest.mark.parametrize("program", ["claude", "codex"])
def test_three_tasks_take_three_calls_and_a_message(cluster, store, machine, program):
    lead = machine.start(ignores)
    task_ids = [delegate(lead, f"Check {name}.py") for name in "abc"]

    def turn(agent, prompt):
        assert "Call the tool next_task" in prompt
        text = agent.call("next_task")
        while "RESULT" not in text:
            text = agent.call("next_task", **lease_in(text), output="called")
        cluster.sleep(1)
        return f"RESULT {lease_in(text)['task_id']}: written"

    agent = machine.start(turn, program=program)
    cluster.sleep(10)

    assert [store.results(each)[0].output for each in task_ids] == ["called", "called", "written"]
    assert (len(agent.prompts), len(lead.prompts)) == (1, 1)


@pytest.mark.parametrize(
    ("message", "output"),
    [
        ("I have checked it.\n\nRESULT {}: No bugs.\n- one\n- two\n", "No bugs.\n- one\n- two"),
        ("**RESULT {}:** No bugs.", "No bugs."),
        ("RESULT {}:\n**None** found.", "**None** found."),
        ("RESULT {}: See:\n```\nx = 1\n```", "See:\n```\nx = 1\n```"),
        ("`RESULT {}:` will follow.", None),
        ("Shall I write this?\n```\nRESULT {}: SUMMARY\n```", None),
        ("Lunch is at noon.", None),
        ("RESULT: No bugs.", None),
        ("RESULT another: No bugs.", None),
        ("I will write RESULT {}: later.", None),
        ("RESULT {}:", None),
    ],
)
def test_only_a_message_with_the_tasks_mark_is_a_result(cluster, store, worker, message, output):
    say(cluster, worker, message.format(worker.task_id))

    assert [each.output for each in store.results(worker.task_id)] == ([output] if output else [])


def test_one_message_can_have_the_results_of_two_tasks(cluster, store, machine, worker):
    first = "```json\n19\n```\nRESULT other: x"
    second = delegate(machine.start(ignores), "Check cart.py")
    worker.call("next_task")
    cluster.sleep(1)
    say(cluster, worker, f"```a``` is\nRESULT {worker.task_id}: {first}\nRESULT {second}: 7")

    assert [store.results(each)[0].output for each in (worker.task_id, second)] == [
        first,
        "7",
    ]


def test_a_message_from_before_the_claim_is_no_result(cluster, store, worker):
    worker.call("release", **worker.lease, pause_seconds=0.1)
    say(cluster, worker, f"RESULT {worker.task_id}: Too late.")
    assert "RESULT" in worker.call("next_task")
    cluster.sleep(5)

    assert store.results(worker.task_id) == []


def test_a_refused_message_is_reported_and_the_next_one_counts(cluster, store, worker):
    store.note("Check cart.py too.", worker.task_id, worker="lead")
    say(cluster, worker, f"RESULT {worker.task_id}: One file.")
    cluster.sleep(5)
    assert any("was not submitted" in prompt for prompt in worker.prompts)

    worker.call("heartbeat", **worker.lease)
    say(cluster, worker, f"RESULT {worker.task_id}: Both files.")
    assert [each.output for each in store.results(worker.task_id)] == ["Both files."]


def test_a_message_cannot_finish_a_cancelled_task(cluster, store, worker):
    store.cancel(worker.task_id, "Not needed.")
    say(cluster, worker, f"RESULT {worker.task_id}: No bugs.")

    assert (store.task(worker.task_id).state, store.results(worker.task_id)) == ("cancelled", [])


def test_a_json_task_is_submitted_with_a_call_and_a_failed_call_claims_nothing(store, machine):
    agent = machine.start(ignores)
    enqueue(store)
    text = agent.call("next_task")
    assert "RESULT" not in text
    enqueue(store, "later")

    assert agent.call("next_task", task_id="t", fencing_token=9, output=1)["code"] == "stale_lease"
    assert agent.call("next_task", output=1)["code"] == "invalid_request"
    assert agent.call("next_task", **lease_in(text))["code"] == "invalid_request"
    assert store.task("later").attempts == 0
    text = agent.call("next_task", **lease_in(text), output={"rate": 19})
    assert store.results("t")[0].output == {"rate": 19}
    assert "No task is ready" in agent.call("next_task", **lease_in(text), output=None)
    assert outcome(store, "later") == ("done", 1, 0)


def test_an_agent_that_claims_and_submits_gets_nothing_else(cluster, store, machine):
    lead = machine.start(ignores)
    first, second = (delegate(lead, f"Check {name}.py") for name in "ab")
    agent = machine.start(ignores)
    agent.status = "busy"
    lease = agent.claim()
    cluster.sleep(1)
    agent.chat(f"RESULT {first}: No bugs.")
    cluster.sleep(5)

    assert agent.call("submit", **lease, output="done").keys() == {"state", "sha256"}
    assert (store.results(first)[0].output, store.task(second).attempts) == ("done", 0)
