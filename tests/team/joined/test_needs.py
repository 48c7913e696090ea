"""A step with `needs` reaches a joined agent only if those tasks succeeded. All durations are simulated."""

import re

import pytest

from tessera.core import needs
from tests.team.joined.joined_agents import HOUR, coarse, enqueue, ignores, machine, store  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.costly


def delegate(agent, text="Check tax.py", **arguments):
    return re.search(r"elegated as (\S+)\.", agent.call("delegate", text=text, **arguments))[1]


def reads(agent, prompt):
    agent.reports.append(agent.call("status"))


def records(agent, prompt):
    """Finish each task, and keep what its claim has shown."""
    while lease := agent.call("claim").get("lease"):
        agent.reports.append(lease)
        agent.call("submit", task_id=lease["task_id"], fencing_token=lease["fencing_token"], output="done")


def fail(store):
    lease = store.claim("q", "w")
    store.submit(lease.task_id, lease.fencing_token, None, "k", ok=False, error="It does not compile.")


def question(store, task_id):
    (asked,) = store.questions(task_id, open=True).questions
    return asked


@pytest.fixture
def lead(store, machine):
    """An agent that has delegated two steps, of which the second needs the first."""
    store.define_queue("q", max_attempts=1)
    agent = machine.start(reads)
    agent.first = delegate(agent, "Implement B")
    agent.second = delegate(agent, "Merge B and push", needs=[agent.first])
    return agent


def test_a_step_gets_the_results_that_it_needs(cluster, lead, machine):
    agent = machine.start(records)
    cluster.sleep(20)

    assert agent.reports[1]["dependencies"][0]["output"] == "done"
    assert len(lead.reports) == 1


@pytest.mark.parametrize("tools", ["joined", "joined-all"])
@pytest.mark.parametrize("ending", ["failed", "was cancelled"])
def test_a_step_waits_for_its_sender_and_the_claim_continues(cluster, store, lead, machine, ending, tools):
    fail(store) if ending == "failed" else lead.call("cancel", task_id=lead.first)
    cluster.sleep(10)
    enqueue(store, "other")
    agent = machine.start(records, tools=tools)
    cluster.sleep(20)

    assert [lease["task_id"] for lease in agent.reports] == ["other"]
    assert f'needs "Implement B" ({lead.first}), which {ending}.' in lead.reports[-1]
    asked = question(store, lead.second)
    assert (asked.purpose, asked.subject) == ("dependency", {"task": lead.first, "answerer": "sender"})

    lead.call("answer", question_id=asked.question_id, answer="run")
    cluster.sleep(20)
    assert store.task(lead.second).state == "done"


def test_the_same_words_with_after_are_another_task_that_still_runs(cluster, store, lead, machine):
    released = delegate(lead, "Merge B and push", after=[lead.first])
    fail(store)
    agent = machine.start(records)
    cluster.sleep(20)

    assert [lease["task_id"] for lease in agent.reports] == [released]
    assert needs.LABEL not in store.task(released).labels


def test_cancelling_a_waiting_step_holds_the_next_one(cluster, store, lead, machine):
    third = delegate(lead, "Announce B", needs=[lead.second])
    fail(store)
    agent = machine.start(records)
    cluster.sleep(20)
    assert store.task(third).wait_reason == "dependencies"
    lead.call("cancel", task_id=lead.second)
    cluster.sleep(90)

    assert agent.reports == []
    assert f'"Merge B and push" ({lead.second}), which was cancelled' in lead.reports[-1]


def test_a_step_continues_after_a_retry_with_its_result(cluster, store, lead, machine):
    fail(store)
    agent = machine.start(records)
    cluster.sleep(20)
    retry = store.requeue(lead.first)
    cluster.sleep(90)

    assert [lease["task_id"] for lease in agent.reports] == [retry, lead.second]
    (given,) = agent.reports[1]["dependencies"]
    assert (given["task_id"], given["state"], given["output"]) == (retry, "done", "done")
    assert store.questions(lead.second, open=True).questions == []


def test_parts_and_children_do_not_inherit_the_mark(store, lead, machine):
    agent = machine.start(ignores)
    agent.call("submit", **agent.claim(), output="done")
    lease = agent.claim()
    part = delegate(agent, "Write the changelog")
    agent.call("split", **lease, children=[{"brief": {}}])

    (child,) = store.task(lead.second).children
    assert needs.LABEL not in store.task(part).labels | store.task(child).labels


def test_a_task_and_its_retry_are_needed_once(store, lead):
    fail(store)
    step = delegate(lead, needs=[lead.first, store.requeue(lead.first)])

    task = store.task(step)
    assert needs.count(task.labels) == len(task.depends_on) == 1


def test_retention_keeps_a_needed_task_and_a_removed_one_is_refused(coarse, cluster, store, lead, machine):
    fail(store)
    store.dismiss_tasks([lead.first])
    removed = enqueue(store, "removed")
    store.cancel(removed, "No.")
    enqueue(store, "newest", recipient="nobody")
    store.set_retention("tasks", "q", 0.01)
    cluster.sleep(HOUR)
    store.remove_expired()

    assert "removed by retention" in lead.call("delegate", text="Ship", needs=[removed])["detail"]
    assert machine.start(ignores).claim() is None
    assert question(store, lead.second).purpose == "dependency"
