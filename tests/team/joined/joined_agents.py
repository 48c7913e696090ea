"""A simulated machine with joined agents, and scripts for their turns."""

import re
from contextlib import closing

import pytest

from tessera.monitoring import attention
from tessera.monitoring.agent_reasons import AgentReasons
from tessera.team.joined import joining, known_agents
from tessera.team.joined.leases import heartbeats
from tests.support.simulation.joined import STORE, Machine

HOUR = 3_600


@pytest.fixture
def store(cluster):
    cluster.store.define_queue("q")
    return cluster.store


@pytest.fixture
def machine(cluster, store, directory):
    with closing(Machine(cluster, directory)) as machine:
        yield machine


@pytest.fixture
def coarse(monkeypatch):
    """Poll less often, for scenarios that last hours."""
    monkeypatch.setattr(joining, "POLL_SECONDS", 30)
    monkeypatch.setattr(joining, "SEARCH_SECONDS", HOUR)
    monkeypatch.setattr(heartbeats, "CHECK_SECONDS", 15)


def enqueue(store, task_id="t", **fields):
    return store.enqueue(queue="q", kind="k", brief={}, task_id=task_id, **fields)


def outcome(store, task_id="t"):
    store.reap()
    task = store.task(task_id)
    return task.state, task.attempts, task.failures


def works(seconds=0):
    def turn(agent, prompt):
        while lease := agent.claim():
            agent.node.scheduler.wait(seconds)
            agent.call("submit", **lease, output="done")

    return turn


def ignores(agent, prompt):
    pass


def holder(cluster, machine, turn=ignores, **options):
    """Start an agent that has claimed the task `t`, and is still busy."""
    agent = machine.start(turn, **options)
    agent.status = "busy"
    enqueue(cluster.store)
    agent.lease = agent.claim()
    return agent


def delegate(agent, text="Check tax.py", **arguments):
    return re.search(r"elegated as (\S+)\.", agent.call("delegate", text=text, **arguments))[1]


def reads(agent, prompt):
    agent.reports.append(agent.call("status"))


def needs_attention(machine):
    """Return what the user's `status` lists under "Needs attention"."""
    store = machine.cluster.store
    report = attention.read(
        store,
        AgentReasons(known_agents.read(machine.presence, STORE, lambda: store)),
        store.health(),
        [queue.name for queue in store.queues() if queue.paused],
        questions=store.questions(open=True).questions,
        failures=[],
        workers=store.workers_page(),
    )
    return "\n".join(f"{each.summary} | {each.command}" for each in report.problems)
