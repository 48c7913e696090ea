"""An idle agent is woken when, and only when, it can claim work. All durations are simulated."""

from contextlib import closing
from itertools import pairwise

import pytest

from tessera.errors import Forbidden
from tessera.team.waking.rules import Rule
from tests.support.simulation.wakes import WakeHost


@pytest.fixture
def host(cluster, directory):
    cluster.store.define_queue("q", heartbeat_seconds=5, miss_limit=4, backoff_base_seconds=0)
    with closing(WakeHost(cluster, directory)) as host:
        yield host


def enqueue(cluster, count=1, **fields):
    return [cluster.store.enqueue(**{"queue": "q", "kind": "k", "brief": {}} | fields) for _ in range(count)]


def finish(store):
    lease = store.claim("q", "w")
    store.submit(lease.task_id, lease.fencing_token, None, lease.task_id)


def do_one_task(agent):
    finish(agent.node.store)


@pytest.mark.parametrize("obstacle", ["delay", "lease", "pause"])
def test_the_wake_comes_when_the_task_is_claimable(cluster, host, obstacle):
    agent = host.add_agent(do_one_task)
    (task_id,) = enqueue(cluster, delay_seconds=20 if obstacle == "delay" else 0)
    if obstacle == "lease":
        cluster.store.claim("q", "dies")
    elif obstacle == "pause":
        cluster.store.pause_starts("q", 20)
    host.start_bridge(Rule("plain", "api"))
    cluster.sleep(90)

    assert agent.woken_at == [pytest.approx(21.5, abs=1.5)]
    assert [wake["body"] for wake in host.wakes()] == [f"Task {task_id} on queue q: ready."]
    assert cluster.store.task(task_id).state == "done"


@pytest.mark.costly
def test_a_large_backlog_wakes_each_idle_agent_once(cluster, host):
    agents = [host.add_agent(), host.add_agent()]
    for _ in range(10):
        cluster.store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}}] * 1_000)
    host.start_bridge(Rule("any", "api", endpoint="any"))
    cluster.sleep(20)

    assert [len(agent.woken_at) for agent in agents] == [1, 1]


def test_a_dead_task_wakes_an_agent_once_it_is_requeued(cluster, host):
    agent = host.add_agent(do_one_task)
    (task_id,) = enqueue(cluster)
    token = cluster.store.claim("q", "w").fencing_token
    cluster.store.submit(task_id, token, None, task_id, ok=False, error="broken", retry=False)
    host.start_bridge(Rule("plain", "api"))
    cluster.sleep(20)
    assert not agent.woken_at
    successor = cluster.store.requeue(task_id)
    cluster.sleep(20)

    assert (len(agent.woken_at), cluster.store.task(successor).state) == (1, "done")


@pytest.mark.costly
def test_reminders_back_off_across_restarts_and_beside_a_second_bridge(cluster, host):
    agent = host.add_agent()
    enqueue(cluster)
    bridge = host.start_bridge()
    cluster.sleep(100)
    bridge.kill()
    host.start_bridge()
    host.start_bridge()
    cluster.sleep(400)

    pauses = [later - earlier for earlier, later in pairwise(agent.woken_at)]
    assert pauses == pytest.approx([30, 60, 120, 240], abs=3.5)


@pytest.mark.costly
def test_a_task_that_is_released_again_and_again_backs_off_and_is_reported(cluster, host, caplog):
    def release(agent):
        lease = agent.node.store.claim("q", "w")
        agent.node.store.release(lease.task_id, lease.fencing_token)

    agent = host.add_agent(release)
    enqueue(cluster)
    host.start_bridge()
    cluster.sleep(500)

    pauses = [later - earlier for earlier, later in pairwise(agent.woken_at)]
    assert pauses == pytest.approx([30, 60, 120, 240], abs=5)
    assert "keeps releasing it" in caplog.text


def test_a_key_that_cannot_read_tasks_still_wakes_agents(cluster, host):
    def forbid_reading(operation):
        if operation == "task":
            raise Forbidden

    agent = host.add_agent(do_one_task)
    (task_id,) = enqueue(cluster)
    cluster.store.release(task_id, cluster.store.claim("q", "w").fencing_token)
    host.start_bridge().on_request = forbid_reading
    cluster.sleep(5)

    assert (len(agent.woken_at), cluster.store.task(task_id).state) == (1, "done")


def test_an_answered_task_is_not_delayed_as_if_it_had_been_released(cluster, host):
    def ask(agent):
        lease = agent.node.store.claim("q", "w")
        agent.node.store.park(lease.task_id, lease.fencing_token, "And now?")

    host.add_agent(ask)
    (task_id,) = enqueue(cluster)
    host.start_bridge()
    for _ in range(5):
        cluster.until(lambda: cluster.store.task(task_id).state == "waiting", 6)
        cluster.store.resume(task_id, "Continue.")


def test_one_agent_is_woken_per_task_and_another_if_it_does_not_claim(cluster, host):
    agents = [host.add_agent() for _ in range(3)]
    enqueue(cluster, 2)
    host.start_bridge()
    cluster.sleep(25)
    assert [len(agent.woken_at) for agent in agents] == [1, 1, 0]
    cluster.sleep(10)
    assert len(agents[2].woken_at) == 1


def test_an_agent_that_does_one_task_per_turn_is_woken_again_without_backoff(cluster, host):
    agent = host.add_agent(do_one_task)
    enqueue(cluster, 5)
    host.start_bridge()
    cluster.sleep(25)

    assert (len(agent.woken_at), cluster.store.counts().queues["q"].done) == (5, 5)


@pytest.mark.costly
@pytest.mark.parametrize("is_native", [True, False])
def test_a_busy_agent_hears_nothing_of_work_that_others_have_done(cluster, host, is_native):
    agent = host.add_agent(is_native=is_native)
    agent.status = "busy"
    enqueue(cluster, 8)
    host.start_bridge()
    for _ in range(8):
        cluster.sleep(10)
        finish(cluster.store)
    cluster.sleep(2)
    agent.status = "idle"
    cluster.sleep(5)

    assert agent.woken_at == []
    assert [wake["last_failure_reason"] for wake in host.wakes()] == ([] if is_native else ["withdrawn"])
    enqueue(cluster)
    cluster.until(lambda: agent.woken_at, 3)


def test_a_terminal_that_turns_out_to_be_busy_does_not_hold_up_an_idle_one(cluster, host):
    busy, idle = (host.add_agent(is_native=False) for _ in range(2))
    busy.status = "busy"
    enqueue(cluster)
    host.start_bridge()
    cluster.sleep(5)

    assert (len(busy.woken_at), len(idle.woken_at)) == (0, 1)


def test_a_hooks_report_of_a_turn_does_not_hold_forever(cluster, host):
    agent = host.add_agent(do_one_task, is_native=False)
    host.handle("activity", event="prompt", endpoint_id=next(iter(host.agents)))
    enqueue(cluster)
    host.start_bridge()
    cluster.sleep(310)

    assert agent.woken_at == [pytest.approx(302, abs=2)]


def test_rules_choose_their_agents_and_kinds_and_a_stuck_rule_blocks_no_other(cluster, host, caplog):
    first = host.add_agent()
    second = host.add_agent()
    enqueue(cluster)
    host.start_bridge(
        Rule("unclear", "api"),
        Rule("early", "api", queue="later", endpoint=first.name),
        Rule("kind", "api", kind="other", endpoint=first.name),
        Rule("named", "api", kind="k", endpoint=second.name),
    )
    cluster.sleep(10)

    assert (len(first.woken_at), len(second.woken_at)) == (0, 1)
    assert [line.split(": ")[1] for line in caplog.messages] == ["ambiguous_endpoint", "not_found"]
    cluster.store.define_queue("later")
    enqueue(cluster, queue="later", kind="third")
    cluster.until(lambda: first.woken_at, 3)


@pytest.mark.parametrize("on", ["ready", "enqueued"])
def test_the_bridge_waits_through_outages(cluster, host, on):
    agent = host.add_agent(do_one_task)
    bridge = host.start_bridge(Rule("rule", "api", on=on, endpoint="any"))
    cluster.sleep(2)
    bridge.disconnect(98)
    enqueue(cluster)
    cluster.sleep(90)
    host.down_until = 150
    cluster.sleep(100)

    assert agent.woken_at == [pytest.approx(151.5, abs=1.5)]


def test_the_store_is_not_asked_while_no_agent_could_claim(cluster, host):
    host.add_agent().status = "busy"
    operations = []
    host.start_bridge().on_request = operations.append
    cluster.sleep(10)

    assert set(operations) == {"expiring_keys"}, "only the hourly check of its key"
