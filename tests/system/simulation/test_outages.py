"""A store that is down costs no finished work."""

import asyncio

import pytest

import tessera
from tessera.core.errors import Unavailable
from tessera.core.limits import RECLAIM_SECONDS_MAX
from tests.support.simulation.cluster import sleep
from tests.support.streams import events_of, shown


@pytest.mark.costly
@pytest.mark.parametrize("is_async", [True, False])
@pytest.mark.parametrize("is_silent", [True, False])
@pytest.mark.parametrize("step_seconds", [10, 100], ids=["ends meanwhile", "ends later"])
def test_an_outage_repeats_no_step_and_costs_no_retry(
    cluster, store, node, app, start_app, is_async, is_silent, step_seconds
):
    effects = []

    def effect(name):
        effects.append(name)
        sleep(step_seconds if name == "a" else 0)

    async def flow(context: tessera.TaskContext):
        for name in "ab":
            await context.step(name, effect, name)

    def sync_flow(context: tessera.SyncTaskContext):
        for name in "ab":
            context.step(name, effect, name)

    task_id = app.task(flow if is_async else sync_flow, retries=0).enqueue().task_id
    start_app()
    cluster.until(lambda: effects)
    node.disconnect(80, is_silent=is_silent)
    cluster.sleep(79)
    assert effects == ["a"]
    assert store.claim("default", "rival") is None
    cluster.until(lambda: store.task(task_id).state == "done")

    task = store.task(task_id)
    assert (effects, task.failures, task.fencing_token) == (["a", "b"], 0, 2)


def test_a_step_survives_a_day_without_heartbeats(cluster, store, node, app, start_app):
    effects = []

    @app.task(retries=0)
    def flow(context: tessera.SyncTaskContext):
        context.step("a", lambda: effects.append("a") or sleep(5))

    task_id = flow.enqueue().task_id
    start_app()
    cluster.until(lambda: effects)
    node.freeze(24 * 3_600)
    cluster.sleep(24 * 3_600 + 10)

    assert (effects, store.task(task_id).state, store.task(task_id).failures) == (["a"], "done", 0)


def enqueue_two_steps(app, is_async, effects, retries=0):
    """Enqueue a task whose first step takes 10 s. Each step adds its name and input to `effects`."""

    def effect(name, label):
        effects.append(name + label)
        sleep(10 if name == "a" else 0)

    async def flow(context: tessera.TaskContext, label: str):
        for name in "ab":
            await context.step(name, effect, name, label)

    def sync_flow(context: tessera.SyncTaskContext, label: str):
        for name in "ab":
            context.step(name, effect, name, label)

    return app.task(flow if is_async else sync_flow, retries=retries).enqueue("1").task_id


def let_the_claim_win(cluster, store, node, response="prompt", meanwhile=lambda: None):
    """Expire the node's lease, and delay `reclaim` until the node's own claim has got the task."""
    claimed = []
    delayed = []

    def observe(operation, request, outcome):
        if operation == "claim_batch" and getattr(outcome, "leases", None):
            claimed.append(outcome)

    def delay(operation):
        if operation == "reclaim":
            cluster.until(lambda: claimed)
        elif operation == "claim_batch" and claimed and not delayed:
            delayed.append(operation)
            sleep(0 if response == "prompt" else 5)
            if response == "lost":
                raise Unavailable("the response was lost")

    node.disconnect()
    cluster.sleep(30)
    store.reap()
    cluster.sleep(RECLAIM_SECONDS_MAX)
    meanwhile()
    cluster.observers.append(observe)
    node.on_request = delay
    node.reconnect()


@pytest.mark.costly
@pytest.mark.parametrize("is_async", [True, False])
@pytest.mark.parametrize("response", ["prompt", "late", "lost"])
def test_a_worker_that_claims_its_own_task_repeats_no_step(
    cluster, store, node, app, start_app, is_async, response
):
    effects = []
    task_id = enqueue_two_steps(app, is_async, effects)
    start_app(parallel=2)
    cluster.until(lambda: effects)

    let_the_claim_win(cluster, store, node, response)
    cluster.until(lambda: node.reports and store.task(task_id).state == "done")

    task = store.task(task_id)
    assert (effects, task.failures, task.fencing_token) == (["a1", "b1"], 0, 2)
    assert [report.word for report in node.reports] == ["done"]


@pytest.mark.costly
@pytest.mark.parametrize("change", ["edited", "claimed"])
def test_a_worker_starts_its_own_task_again_if_it_has_changed(cluster, store, node, app, start_app, change):
    effects = []
    task_id = enqueue_two_steps(app, True, effects, retries=1)
    start_app()
    cluster.until(lambda: effects)

    def meanwhile():
        if change == "edited":
            store.edit_tasks([task_id], brief={"label": "2"})
        else:
            store.release(task_id, store.claim("default", "rival").fencing_token)

    let_the_claim_win(cluster, store, node, meanwhile=meanwhile)
    cluster.until(lambda: store.task(task_id).state == "done")

    assert effects == (["a1", "a2", "b2"] if change == "edited" else ["a1", "a1", "b1"])


def test_a_worker_retries_a_task_whose_failure_it_is_still_submitting(cluster, store, node, app, start_app):
    runs = []

    @app.task
    def flow():
        runs.append(cluster.now)
        if len(runs) == 1:
            raise RuntimeError

    def delay_the_responses(operation):
        if operation in ("submit", "heartbeat") and store.task(task_id).failures:
            cluster.until(lambda: len(runs) == 2)

    def outlast_the_lease(operation, request, outcome):
        if operation == "submit" and len(runs) == 1:
            node.freeze(30)

    node.on_request = delay_the_responses
    cluster.observers.append(outlast_the_lease)
    task_id = flow.enqueue().task_id
    start_app()
    cluster.until(lambda: store.task(task_id).state == "done")

    assert store.task(task_id).fencing_token == 2


def test_a_step_is_cancelled_once_a_rival_has_its_task(cluster, store, node, app, start_app):
    effects = []

    async def call():
        effects.append("started")
        try:
            await asyncio.Event().wait()
        finally:
            effects.append("cancelled")

    @app.task
    async def flow(context: tessera.TaskContext):
        await context.step("call", call)

    flow.enqueue()
    start_app()
    cluster.until(lambda: effects)
    node.disconnect()
    cluster.until(lambda: store.claim("default", "rival"))
    assert effects == ["started"]
    node.reconnect()
    cluster.sleep(3)

    assert effects == ["started", "cancelled"]


@pytest.mark.costly
@pytest.mark.parametrize("asks", [False, True])
def test_a_plain_result_survives_an_outage_unless_the_handler_knew(cluster, store, node, start_handler, asks):
    runs = []

    def work(lease, context):
        runs.append(lease)
        sleep(30)
        return "partial" if asks and context.lost else "whole"

    task_id = start_handler(work)
    cluster.until(lambda: runs)
    node.disconnect(60)
    cluster.until(lambda: store.task(task_id).state == "done")

    assert (store.result(task_id), len(runs), store.task(task_id).failures) == ("whole", 1 + asks, 1)


def test_retry_after_is_honoured(cluster, store, node, start_handler):
    claims = []

    def refuse_the_first_claim(operation):
        if operation == "claim":
            claims.append(cluster.now)
            if len(claims) == 1:
                raise Unavailable(retry_after_seconds=15)

    node.on_request = refuse_the_first_claim
    task_id = start_handler(lambda lease, context: None)
    cluster.until(lambda: store.task(task_id).state == "done")

    assert 15 <= claims[1] - claims[0] < 17


def test_an_app_and_a_stream_reader_wait_for_the_store_on_its_clock(cluster, node, app):
    @app.task
    def flow(context: tessera.SyncTaskContext):
        context.step("say", context.emit, "hello")

    handle = flow.enqueue()
    node.disconnect(100)
    node.spawn(app.work)

    assert [event.data for event in handle.stream() if event.type == "chunk"] == ["hello"]
    assert 100 < cluster.now < 110


def test_an_append_that_arrives_after_later_ones_adds_nothing(cluster, store, app, start_app):
    appends = []
    cluster.observers.append(lambda name, request, _: name == "append_streams" and appends.append(request))

    @app.task
    def flow(context: tessera.SyncTaskContext):
        for letter in "abcdefghijkl":
            context.step("say", context.emit, letter)
        for request in appends.copy():
            cluster.call("append_streams", request)

    task_id = flow.enqueue().task_id
    start_app()
    cluster.until(lambda: store.task(task_id).state == "done")

    assert (len(appends), shown(events_of(store, task_id))) == (24, "abcdefghijkl")


def test_a_lease_from_a_repeated_claim_is_renewed_in_time(cluster, store, node, start_handler):
    store.define_queue("q", heartbeat_seconds=5, miss_limit=4, lease_seconds=30)

    def lose_the_first_lease(operation, request, outcome):
        if operation == "claim" and cluster.now < 10:
            node.disconnect(10)

    def work(lease, context):
        for _ in range(10):
            context.progress("working")
            sleep(7)

    cluster.observers.append(lose_the_first_lease)
    task_id = start_handler(work)
    cluster.until(lambda: store.task(task_id).state in ("done", "dead"))

    assert (store.task(task_id).state, store.task(task_id).failures) == ("done", 0)
