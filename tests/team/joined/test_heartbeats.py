"""A connected agent keeps its leases. Time is simulated, and queues have their default settings."""

import asyncio

import pytest

from tests.mcp.agent import ENDINGS, FORMS, LEASE, Agent
from tests.support.foreign_responses import FOREIGN

pytestmark = pytest.mark.costly


@pytest.fixture
def store(cluster):
    cluster.store.define_queue("q")
    cluster.store.enqueue(queue="q", kind="k", brief={}, task_id="t")
    return cluster.store


@pytest.fixture
def node(cluster):
    return cluster.node()


@pytest.fixture
def run(store):
    """Run a coroutine on the loop that the heartbeats use."""
    with asyncio.Runner() as runner:
        yield runner.run


@pytest.fixture
def agent(request, node, run):
    """An agent that has claimed the task `t`."""
    agent = Agent(node.store, getattr(request, "param", "short"))
    run(agent.call("claim", queue="q", worker="w"))
    return agent


def submit(agent, token=1):
    return agent.call("submit", task_id="t", fencing_token=token, **ENDINGS["submit"][0])


def state(store):
    store.reap()
    task = store.task("t")
    return task.state, task.failures


@pytest.mark.parametrize("agent", FORMS, indirect=True)
@pytest.mark.parametrize("miss_limit", [1, 3])
def test_a_long_command_costs_nothing(store, agent, run, miss_limit):
    store.define_queue("q", miss_limit=miss_limit)
    run(asyncio.sleep(590))

    assert run(submit(agent))["state"] == "done"
    assert state(store) == ("done", 0)


def test_the_hard_deadline_holds(store, agent, run):
    run(asyncio.sleep(700))
    assert state(store) == ("ready", 1)
    run(asyncio.sleep(60))

    assert store.claim("q", "other").task_id == "t"
    assert run(submit(agent))["code"] == "stale_lease"


def test_an_agent_that_reports_progress_keeps_its_lease(store, agent, run):
    for _ in range(6):
        run(asyncio.sleep(400))
        run(agent.call("heartbeat", **LEASE, progress="testing"))
    run(submit(agent))

    assert state(store) == ("done", 0)


def test_heartbeats_follow_a_renewal(store, agent, run):
    run(asyncio.sleep(300))
    token = run(agent.call("heartbeat", **LEASE, renew=True))["fencing_token"]
    run(asyncio.sleep(590))
    run(submit(agent, token))

    assert state(store) == ("done", 0)


@pytest.mark.parametrize("reconnects", [False, True])
def test_heartbeats_end_with_the_connection(store, node, agent, run, reconnects):
    run(agent.disconnect())
    if reconnects:
        run(Agent(node.store).call("heartbeat", **LEASE))
    run(asyncio.sleep(400))

    assert state(store) == (("leased", 0) if reconnects else ("ready", 1))


@pytest.mark.parametrize("ending", [*ENDINGS, "cancelled"])
def test_heartbeats_end_with_the_lease(store, node, agent, run, ending):
    if ending == "cancelled":
        store.cancel("t", "not needed")
        run(asyncio.sleep(60))
    else:
        run(agent.call(ending, **LEASE, **ENDINGS[ending][0]))
    requests = []
    node.on_request = requests.append
    run(asyncio.sleep(300))

    assert requests == []


@pytest.mark.parametrize("is_silent", [False, True])
@pytest.mark.parametrize(("seconds", "failures"), [(160, 0), (1_000, 1)])
def test_heartbeats_survive_an_outage(store, node, agent, run, seconds, failures, is_silent):
    node.disconnect(seconds, is_silent=is_silent)
    assert run(submit(agent))["code"] == "unavailable"
    run(asyncio.sleep(seconds + 300))

    assert state(store) == ("leased", failures)
    assert run(submit(agent))["state"] == "done"


@pytest.mark.parametrize("agent", ["core"], indirect=True)
@pytest.mark.parametrize("token", [1, 2])
def test_every_token_that_the_agent_saw_survives_two_outages(node, agent, run, token):
    node.disconnect(200)
    run(asyncio.sleep(220))
    assert run(agent.call("heartbeat", **LEASE))["fencing_token"] == 2
    node.disconnect(200)
    run(asyncio.sleep(220))

    assert run(submit(agent, token))["fencing_token"] == 3


def test_heartbeats_continue_during_a_slow_submit(store, agent, run):
    agent.upload_seconds = 400

    assert run(submit(agent))["state"] == "done"
    assert state(store) == ("done", 0)


@pytest.mark.parametrize("name", ["no route", "expired session", "size limit", "no content"])
def test_heartbeats_survive_foreign_responses(store, node, agent, run, name):
    node.intercept(60, FOREIGN[name])
    run(asyncio.sleep(400))

    assert state(store) == ("leased", 0)
