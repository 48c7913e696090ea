"""Neither a slow link nor a proxy costs finished work."""

import pytest

import tessera
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.worker import Failed
from tessera.worker.outages import wait_out_outages
from tests.support.foreign_responses import FOREIGN
from tests.support.long_runs import costly_after
from tests.support.simulation.cluster import sleep


def assert_done_at_first_attempt(cluster, *task_ids):
    for task_id in task_ids:
        cluster.until(lambda name=task_id: cluster.store.task(name).state in ("done", "dead"))
        task = cluster.store.task(task_id)
        assert (task.state, task.attempts, task.failures) == ("done", 1, 0)


@pytest.mark.parametrize("name", costly_after(2, FOREIGN))
@pytest.mark.parametrize(("seconds", "only_uploads"), [(10, False), (100, True)])
def test_a_result_outlasts_foreign_responses(
    cluster, store, node, start_handler, name, seconds, only_uploads
):
    store.define_queue("q", heartbeat_seconds=5, miss_limit=4, lease_seconds=30)

    def work(lease, context):
        node.intercept(seconds, FOREIGN[name], only_uploads=only_uploads)
        sleep(5)
        return "x" * 50_000

    assert_done_at_first_attempt(cluster, start_handler(work, parallel=2))
    assert node.is_alive


@pytest.mark.costly
@pytest.mark.parametrize("name", FOREIGN)
def test_a_step_outlasts_foreign_responses(cluster, node, app, start_app, name):
    def draft():
        node.intercept(60, FOREIGN[name], only_uploads=True)
        return "x" * 50_000

    @app.task(retries=0)
    def flow(context: tessera.SyncTaskContext):
        context.step("draft", draft)
        context.step("larger", lambda: "x" * 3_000_000)

    start_app()
    assert_done_at_first_attempt(cluster, flow.enqueue().task_id)


@pytest.mark.costly
@pytest.mark.parametrize("is_program", [False, True])
@pytest.mark.parametrize("lease_seconds", [30, 600])
def test_uploads_outlast_their_leases(cluster, store, node, start_handler, is_program, lease_seconds):
    """Side by side, the uploads would never arrive within the shorter lease."""
    store.define_queue("q", heartbeat_seconds=5, miss_limit=4, lease_seconds=lease_seconds)
    node.throttle(1_000, upload_seconds=10)

    def work(lease, context):
        if is_program:
            context.shows_life(lambda: False)
        return "x" * 200_000

    others = [store.enqueue(queue="q", kind="k", brief={}) for _ in range(5)]
    assert_done_at_first_attempt(cluster, start_handler(work, parallel=6), *others)


@pytest.mark.costly
@pytest.mark.parametrize("is_async", [False, True])
def test_a_step_that_is_uploading_does_not_time_out(cluster, store, node, is_async):
    store.define_queue("q", heartbeat_seconds=5, miss_limit=4, lease_seconds=30)
    app = tessera.App(node.store, queue="q")

    def draft():
        node.throttle(10, upload_seconds=100)

    async def flow(context: tessera.TaskContext):
        await context.step("draft", draft)

    def sync_flow(context: tessera.SyncTaskContext):
        context.step("draft", draft)

    task_id = app.task(flow if is_async else sync_flow).enqueue().task_id
    node.run(lambda: app.worker(**node.settings))
    assert_done_at_first_attempt(cluster, task_id)
    assert store.task(task_id).fencing_token > 3


@pytest.mark.costly
def test_a_result_that_never_gets_through_frees_its_slot(
    cluster, store, node, start_handler, caplog, monkeypatch
):
    monkeypatch.setattr("tessera.worker.lease_state.DELIVERY_US_MAX", 60 * SECOND_US)
    store.define_queue("q", heartbeat_seconds=5, miss_limit=4, lease_seconds=30, max_attempts=1)
    node.intercept(10_000, FOREIGN["size limit"], only_uploads=True)
    task_id = start_handler(lambda lease, context: "result")
    cluster.until(lambda: node.reports, 1_000)

    assert store.task(task_id).state == "dead"
    assert node.reports[0].word == "lost"
    assert caplog.text.count("client_max_body_size") == 1


@pytest.mark.costly
def test_a_renewal_for_a_result_allows_for_slow_heartbeats(cluster, store, node, start_handler):
    store.define_queue("q", heartbeat_seconds=1, miss_limit=5, lease_seconds=20)
    node.intercept(60, FOREIGN["no route"], only_uploads=True)
    node.on_send = lambda operation, request: operation == "heartbeat" and sleep(1.2)

    assert_done_at_first_attempt(cluster, start_handler(lambda lease, context: "result"))


def test_a_final_failure_stays_final(cluster, store, node, start_handler):
    def work(lease, context):
        node.intercept(10, FOREIGN["size limit"])
        raise Failed("hopeless", retry=False)

    task_id = start_handler(work)
    cluster.until(lambda: store.task(task_id).state == "dead")

    assert store.task(task_id).attempts == 1


def test_an_internal_error_is_no_verdict(cluster, node, start_handler):
    def fail(operation):
        if operation.startswith(("heartbeat", "submit")) and cluster.now < 10:
            raise TesseraError

    node.on_request = fail
    assert_done_at_first_attempt(cluster, start_handler(lambda lease, context: sleep(5)))


def test_a_patient_handlers_own_calls_wait(cluster, node, start_handler):
    def work(lease, context):
        wait_out_outages(context)
        node.intercept(6, FOREIGN["no route"])
        context.checkpoint("finished")
        node.disconnect(6)
        assert context.store.handover(lease.task_id).checkpoint == "finished"
        node.disconnect(2)
        with pytest.raises(tessera.errors.Unavailable):  # without an id, a repeat could add a second task
            context.store.enqueue(queue="q", kind="k", brief={})

    assert_done_at_first_attempt(cluster, start_handler(work))
