"""A team's worker keeps its running program through system sleep and SIGSTOP, without a failure."""

import asyncio

import pytest

import tessera
from tessera.core import awake_time
from tessera.core.limits import SECOND_US
from tessera.team.supervisor.supervisor import CRASHES_MAX, LEASE_SECONDS, define_queues
from tessera.testing import World
from tessera.worker.worker import run_unattended, survive_pauses

NIGHT_SECONDS = 8 * 3_600


class Machine:
    """Workers whose handler stands for an agent, and one task on a queue of `tessera up`."""

    def __init__(self, cluster, monkeypatch):
        self._cluster = cluster
        self._monkeypatch = monkeypatch
        self.contexts = []
        self.is_active = True
        self.may_finish = False
        define_queues(cluster.store, ["agents"])
        cluster.store.enqueue(queue="agents", kind="k", brief={}, task_id="t")

    @property
    def task(self):
        return self._cluster.store.task("t")

    def start_worker(self, parallel=1):
        node = self._cluster.node(has_watchdog=False)

        def main():
            with awake_time.without_pauses(node.runtime) as runtime:
                settings = {**node.settings, "runtime": runtime}
                worker = tessera.Worker("agents", node.store, parallel=parallel, **settings)
                worker.handles()(self._work)
                survive_pauses(worker)
                worker.run()

        node.spawn(main)
        self._cluster.sleep(3)
        return node

    def sleep(self, seconds):
        self._monkeypatch.setattr(World, "now_us", World.now_us + seconds * SECOND_US)

    def stop(self, seconds):
        for node in self._cluster.nodes:
            node.freeze(seconds + 0.1)
        self._cluster.sleep(seconds)

    def finish(self):
        self.may_finish = True
        self._cluster.until(lambda: self.task.state == "done")

    async def _work(self, lease, context):
        self.contexts.append(context)
        context.shows_life(lambda: self.is_active)
        while not self.may_finish:
            await asyncio.sleep(10)


@pytest.fixture
def machine(cluster, monkeypatch):
    return Machine(cluster, monkeypatch)


@pytest.mark.parametrize("pause", [Machine.sleep, Machine.stop])
@pytest.mark.parametrize("seconds", [180, NIGHT_SECONDS])
def test_pauses_cost_nothing_if_the_reaper_wakes_first(cluster, machine, pause, seconds):
    machine.start_worker(parallel=2)
    machine.start_worker()
    for _ in range(CRASHES_MAX + 1):
        pause(machine, seconds)
        cluster.store.reap()
        assert machine.task.state == "ready"
        cluster.sleep(13)
    machine.finish()

    assert (len(machine.contexts), machine.task.failures) == (1, 0)


def test_idle_workers_leave_a_task_that_lapsed_long_ago_to_its_worker(cluster, machine):
    """The store is on a machine that stays awake, and the queue's heartbeats are a minute apart."""
    cluster.store.define_queue("agents", heartbeat_seconds=60, miss_limit=3)
    holder = machine.start_worker(parallel=2)
    machine.start_worker()
    machine.sleep(200)
    cluster.store.reap()
    machine.sleep(200)
    holder.disconnect(4)  # the network returns after the processes
    cluster.sleep(40)
    machine.finish()

    assert (len(machine.contexts), machine.task.failures) == (1, 0)


def test_a_handler_may_find_the_lapse_first(cluster, machine):
    machine.start_worker()
    machine.sleep(180)
    machine.contexts[0].checkpoint("saved")

    assert cluster.store.handover("t").checkpoint == "saved"


def test_a_pause_just_before_the_hard_deadline(cluster, machine):
    cluster.store.define_queue("agents", lease_seconds=300)
    machine.start_worker()
    cluster.sleep(250)
    machine.sleep(180)
    machine.finish()

    assert (len(machine.contexts), machine.task.failures) == (1, 0)


def test_a_worker_stops_if_another_has_taken_its_task(cluster, machine):
    stale = machine.start_worker()
    other = machine.start_worker()
    stale.freeze(180)
    cluster.until(lambda: stale.reports)
    with pytest.raises(tessera.errors.StaleLease):
        machine.contexts[0].checkpoint("stale")

    assert stale.reports[0].word == "lost"
    assert (machine.task.worker, machine.task.failures) == (other.name, 0)


@pytest.mark.costly
def test_a_hung_task_runs_out_of_attempts(cluster, machine):
    cluster.store.define_queue("agents", lease_seconds=150)
    machine.is_active = False
    machine.start_worker()
    cluster.until(lambda: machine.task.state == "dead", LEASE_SECONDS)

    assert machine.task.failures == 3


def test_a_task_that_kills_its_workers_fails(cluster, machine):
    for _ in range(CRASHES_MAX):
        machine.start_worker().kill()
        for seconds in (101, 11):
            cluster.sleep(seconds)
            cluster.store.reap()

    assert machine.task.state == "dead"


def runs_of_a_command(cluster, node, miss_limit):
    """Have a worker like `tessera work`, with a spare slot, finish one task. Return how often that ran."""
    cluster.store.define_queue("q", heartbeat_seconds=1, miss_limit=miss_limit, backoff_base_seconds=1)
    cluster.store.enqueue(queue="q", kind="k", brief={}, task_id="t")
    runs = []

    async def command(lease, context):
        context.shows_life(lambda: True)
        runs.append(lease.task_id)

    def main():
        with awake_time.without_pauses(node.runtime) as runtime:
            worker = tessera.Worker("q", node.store, parallel=2, **{**node.settings, "runtime": runtime})
            worker.handles()(command)
            run_unattended(worker, lambda: 0)
            worker.run()

    node.spawn(main)
    cluster.until(lambda: cluster.store.task("t").state == "done")
    return len(runs)


def test_a_stop_does_not_use_up_the_time_for_submitting_a_commands_result(cluster, node):
    def stop(operation, _):
        if operation.startswith("submit") and not node.frozen_until:
            node.disconnect(63, is_silent=True)  # the first responses after the stop are slow
            node.freeze(60)

    node.on_send = stop

    assert runs_of_a_command(cluster, node, miss_limit=3) == 1


def test_a_worker_does_not_claim_the_task_whose_late_result_it_is_submitting(cluster, node):
    def lose_heartbeats(operation, _):
        if operation.startswith("heartbeat"):
            raise tessera.errors.Unavailable("the request was lost")

    node.on_send = lose_heartbeats
    node.throttle(1, upload_seconds=4)

    assert runs_of_a_command(cluster, node, miss_limit=2) == 1


def sleep_for_a_night(monkeypatch):
    monkeypatch.setattr(World, "now_us", World.now_us + NIGHT_SECONDS * SECOND_US)


def start_with_a_spare_slot(cluster, node, handler, kind="command"):
    cluster.store.define_queue("q", backoff_base_seconds=0)
    cluster.store.enqueue(queue="q", kind="k", brief={}, task_id="t")

    def main():
        worker = tessera.Worker("q", node.store, parallel=2, **node.settings)
        worker.handles()(handler)
        if kind == "command":
            run_unattended(worker, lambda: 0)
        worker.run()

    node.spawn(main)


@pytest.mark.parametrize("is_claim_slow", [False, True])
@pytest.mark.parametrize("has_finished", [False, True])
@pytest.mark.parametrize("kind", ["command", "handler", "durable"])
def test_a_worker_adopts_the_lease_that_it_claims_after_a_sleep(
    cluster, monkeypatch, kind, has_finished, is_claim_slow
):
    node = cluster.node(has_watchdog=False)
    runs = []

    async def work(lease, context):
        if kind == "durable":
            context.held_lease.run_durably(lambda *_: True)
        runs.append(lease.fencing_token)
        node.on_send = let_only_claims_through
        sleep_for_a_night(monkeypatch)
        await asyncio.sleep(0 if has_finished else 100)
        return "result"

    def let_only_claims_through(operation, _):
        if not operation.startswith("claim") and cluster.store.task("t").fencing_token == 1:
            raise tessera.errors.Unavailable("the request was lost")

    def delay_the_new_lease(operation):
        if is_claim_slow and operation.startswith("claim") and cluster.store.task("t").fencing_token == 2:
            node.on_request = len
            cluster.sleep(25)

    node.on_request = delay_the_new_lease
    start_with_a_spare_slot(cluster, node, work, kind)
    cluster.until(lambda: node.reports)

    assert (runs, cluster.store.result("t")) == ([1], "result")


@pytest.mark.parametrize("ending", ["question", "release", "failure"])
def test_a_lease_that_follows_a_deliberate_ending_starts_a_new_attempt(cluster, monkeypatch, ending):
    node = cluster.node(has_watchdog=False)

    async def work(lease, context):
        if lease.attempts > 1:
            return "second"
        if ending == "failure":
            node.on_request = lose_the_receipt
            raise tessera.worker.Failed("first")
        if ending == "question":
            cluster.store.park("t", 1, "Which?")
            sleep_for_a_night(monkeypatch)
            cluster.store.resume("t", "That")
        else:
            cluster.store.release("t", 1)
        await asyncio.sleep(8)
        return "first"

    def lose_the_receipt(operation):
        if operation.startswith("submit") and cluster.store.results("t"):
            node.on_request = len
            sleep_for_a_night(monkeypatch)
            cluster.sleep(8)
            raise tessera.errors.Unavailable("the response was lost")

    start_with_a_spare_slot(cluster, node, work)
    cluster.until(lambda: cluster.store.task("t").state == "done")

    assert (cluster.store.result("t"), cluster.store.task("t").attempts) == ("second", 2)


def test_time_limits_omit_a_pause(cluster, node):
    seconds = []

    def main():
        with awake_time.without_pauses(node.runtime) as runtime:
            started_us = runtime.elapsed_us()
            with pytest.raises(TimeoutError):
                asyncio.run(awake_time.wait_for(asyncio.Event().wait(), 60))
            seconds.append((runtime.elapsed_us() - started_us) / SECOND_US)

    node.spawn(main)
    cluster.sleep(10)
    node.freeze(180)
    cluster.until(lambda: seconds)

    assert seconds[0] == pytest.approx(60, abs=2)
    assert cluster.now == pytest.approx(240, abs=2)


@pytest.mark.parametrize("latency", [0, 0.001, 0.08])
def test_a_command_keeps_a_lease_that_was_granted_just_before_a_sleep(cluster, monkeypatch, latency):
    monkeypatch.setattr("tests.support.simulation.cluster.LATENCIES_SECONDS", (latency,))
    node = cluster.node(has_watchdog=False)
    runs = []

    async def work(lease, context):
        runs.append(lease.task_id)
        await asyncio.sleep(5)

    def hold_the_response(operation):
        if operation.startswith("claim") and cluster.store.task("t").state == "leased":
            node.on_request = len
            cluster.sleep(12)
            sleep_for_a_night(monkeypatch)

    node.on_request = hold_the_response
    cluster.store.define_queue("q", heartbeat_seconds=1, miss_limit=10)
    start_with_a_spare_slot(cluster, node, work)
    cluster.until(lambda: node.reports)

    assert (runs, node.reports[0].word) == (["t"], "done")
