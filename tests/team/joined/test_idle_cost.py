"""How often a joined agent's server reads the store, and what makes it do so. All times are simulated."""

import os
from collections import Counter
from itertools import count

import pytest

from tessera.team.joined import joining
from tessera.wake.protocol import MCP_CLIENT_ID
from tests.team.joined.joined_agents import enqueue, ignores, machine, store  # noqa: F401

pytestmark = pytest.mark.costly

# ruff: noqa: F811 - the fixtures are imported
MINUTE = 60
SOON = 0.5  # well before the next regular pass


class File:
    """A file whose modification times are always in the past of the simulated clock."""

    def __init__(self, path):
        self.path = path
        self._times = count(1)
        path.touch()
        self.change()

    def change(self):
        os.utime(self.path, (0, next(self._times)))


@pytest.fixture
def log(tmp_path):
    return File(tmp_path / "log")


@pytest.fixture
def record(tmp_path):
    return File(tmp_path / "record")


@pytest.fixture
def start(cluster, machine, log, record):
    def start(**files):
        """Start an agent that counts its requests, and return just after a pass."""
        agent = machine.start(ignores, **{"store_log": str(log.path), "state_file": str(record.path)} | files)
        agent.requests = Counter()
        agent.node.on_send = lambda operation, _: agent.requests.update([operation])
        cluster.sleep(MINUTE)
        after_a_pass(cluster, agent)
        return agent

    return start


def after_a_pass(cluster, agent, operation="claimable"):
    agent.requests.clear()
    cluster.until(lambda: agent.requests[operation])
    agent.requests.clear()


def passes_per_minute(cluster, agent, operation="sent_tasks"):
    agent.requests.clear()
    cluster.sleep(MINUTE)
    return agent.requests[operation]


def test_an_idle_agent_rarely_reads_the_store_or_searches(cluster, machine, start):
    agent = start()
    operations = []
    machine.on_request = operations.append

    assert passes_per_minute(cluster, agent) <= 12
    assert agent.requests["claimable"] <= 12
    assert operations in (["endpoints"], ["endpoints"] * 2)  # which keeps the wake service running


def test_a_commit_starts_a_pass_that_wakes_the_worker(cluster, machine, store, start, log):
    start()
    enqueue(store)
    log.change()
    cluster.sleep(SOON)

    assert len(machine.wakes()) == 1


@pytest.mark.parametrize("cause", ["commit", "end of turn"])
def test_a_result_is_announced_straight_after_its_cause(cluster, machine, store, start, log, record, cause):
    lead = start()
    lead.call("delegate", text="Do it")
    lead.status = "busy" if cause == "end of turn" else "idle"
    log.change()
    lease = store.claim("q", "worker")
    cluster.sleep(2)
    after_a_pass(cluster, lead, "sent_tasks")
    store.submit(lease.task_id, lease.fencing_token, output="done", idempotency_key="k")
    if cause == "end of turn":
        cluster.sleep(2)
        after_a_pass(cluster, lead, "sent_tasks")
        lead.status = "idle"
    (log if cause == "commit" else record).change()
    cluster.sleep(SOON)

    assert machine.wakes(client_id=MCP_CLIENT_ID)


def test_mail_starts_a_pass(cluster, machine, start):
    agent = start()
    machine.mail.add_agent("pc.other")
    machine.mail.send("pc.other", agent.holder.name, "Hello")
    cluster.sleep(SOON)

    assert len(machine.wakes(client_id=MCP_CLIENT_ID)) == 1


def test_mail_arrives_while_the_store_hangs(cluster, machine, start):
    agent = start()
    agent.node.disconnect(is_silent=True)
    cluster.sleep(2 * joining.QUIET_SECONDS)
    machine.mail.add_agent("pc.other")
    machine.mail.send("pc.other", agent.holder.name, "Hello")

    cluster.until(lambda: agent.prompts, seconds=2 * joining.QUIET_SECONDS)


def test_an_unnoticed_commit_only_delays_the_wake(cluster, store, start):
    agent = start()
    enqueue(store)

    cluster.until(lambda: agent.prompts, seconds=2 * joining.QUIET_SECONDS)


def test_a_change_is_followed_by_a_second_pass_because_its_commit_may_be_unfinished(cluster, start, log):
    agent = start()
    os.utime(log.path, ns=(0, cluster.runtime.now_us() * 1_000))
    cluster.sleep(2)

    assert agent.requests["claimable"] == 2


@pytest.mark.parametrize("business", ["holds a task", "has delegated", "is busy"])
def test_an_agent_with_business_is_checked_every_second(cluster, store, start, log, business):
    agent = start()
    if business == "holds a task":
        enqueue(store)
        agent.claim()
    elif business == "has delegated":
        agent.call("delegate", text="Do it")
    else:
        agent.status = "busy"
    log.change()

    assert passes_per_minute(cluster, agent) > 45


def test_a_program_without_a_state_file_is_checked_every_second(cluster, start):
    assert passes_per_minute(cluster, start(state_file=""), "claimable") > 45


def test_a_busy_store_causes_a_bounded_number_of_passes(cluster, start, log):
    agent = start()
    for _ in range(10 * MINUTE):
        log.change()
        cluster.sleep(0.1)

    assert max(agent.requests.values()) <= MINUTE + joining.BURST_PASSES_MAX + 1


def test_a_remote_store_gets_one_pass_per_second_whatever_changes(cluster, start, record):
    agent = start(store_log="")
    for _ in range(10 * MINUTE):
        record.change()
        cluster.sleep(0.1)

    assert 45 < agent.requests["claimable"] <= MINUTE
    assert 45 < agent.requests["sent_tasks"] <= MINUTE
