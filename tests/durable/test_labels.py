"""An application serves several tenants with labels."""

import pytest

from tessera.errors import IdempotencyConflict
from tests.durable.paid_steps import payer

ACME, ZETA = {"tenant": "acme"}, {"tenant": "zeta"}


def read_labels(context, number: int):
    return context.labels


def test_all_tasks_that_a_task_starts_get_its_labels(pipeline):
    def flow(context):
        started = context.enqueue(leaf.options(labels={"user": "ada"}), 1).task_id
        return [started, context.call(leaf.options(labels={"part": "2"}), 2), *context.map(leaf, [3])]

    leaf = pipeline.child(read_labels)
    pipeline.handle = pipeline.deploy(flow).options(labels=ACME).enqueue()
    pipeline.run()
    started, *children = pipeline.result
    assert children == [ACME | {"part": "2"}, ACME]
    assert leaf.handle(started).labels() == ACME | {"user": "ada"}
    assert [run.task_id for run in leaf.runs(ACME).tasks] == [started]


@pytest.mark.parametrize("method", ["call", "enqueue"])
def test_a_task_cannot_start_one_for_another_tenant(pipeline, method):
    def flow(context):
        getattr(context, method)(leaf.options(labels=ZETA), 1)

    leaf = pipeline.child(read_labels)
    pipeline.handle = pipeline.deploy(flow).options(labels=ACME).enqueue()
    assert "tenant is inherited" in pipeline.finish().last_error


def test_runs_are_paged_and_keep_their_id_after_a_requeue(pipeline):
    task = pipeline.deploy(read_labels)
    first, second = task.options(labels=ACME).enqueue_many([1, 2])
    task.options(labels=ZETA).enqueue(3)
    second.cancel()
    pipeline.store.requeue_tasks([second.task_id])
    page = task.runs(ACME, limit=1)
    rest = task.runs(ACME, limit=1, after=page.next)
    assert [(run.task_id, run.title, run.state) for run in page.tasks + rest.tasks] == [
        (second.task_id, "flow (number: 2)", "ready"),
        (first.task_id, "flow (number: 1)", "ready"),
    ]
    assert rest.next is None


def test_a_tenant_does_not_get_the_duplicate_of_another(pipeline):
    task = pipeline.deploy(read_labels, unique=True)
    first, same, other = (task.options(labels=each).enqueue(1).task_id for each in (ACME, ACME, ZETA))
    assert first == same != other
    with pytest.raises(IdempotencyConflict, match="other labels"):
        task.options(labels=ZETA, task_id=first).enqueue(1)


def test_a_budget_applies_to_each_tenant_while_it_is_declared(pipeline):
    def flow(context):
        return [context.step("pay", payer(pipeline), name) for name in "abc"]

    task = pipeline.deploy(flow)
    pipeline.app.budget("tenant", usd=2)
    pipeline.app.budget("tenant", "zeta", usd=9)
    pipeline.handle, other = (task.options(labels=each).enqueue() for each in (ACME, ZETA))
    assert (pipeline.run().wait_reason, other.state(), pipeline.handle.questions()) == ("budget", "done", [])
    used = pipeline.store.budgets().used
    assert [(each.value, each.spent_usd, each.usd) for each in used] == [("acme", 2, 2), ("zeta", 3, 9)]

    pipeline.deploy(flow)
    assert (pipeline.run().state, pipeline.store.budgets().rules) == ("done", [])


def test_scheduled_tasks_have_the_labels_of_their_template(pipeline):
    store = pipeline.store
    store.define_queue("q")
    store.define_schedule("s", every_seconds=60, task=dict(queue="q", kind="k", brief={}, labels=ACME))
    store.run_schedule("s")
    assert store.count_tasks(labels=ACME) == 1


def test_a_run_that_starts_no_step_asks_for_no_budget(pipeline):
    def flow(context):
        context.step("pay", payer(pipeline), "a")
        context.sleep(60)

    pipeline.handle = pipeline.deploy(flow, budget_usd=1).options(labels=ACME).enqueue()
    assert pipeline.finish().state == "done"
    assert pipeline.store.questions(pipeline.handle.task_id).questions == []


def test_a_spent_budget_lets_inner_steps_finish_and_frees_the_worker(pipeline):
    def flow(context):
        context.step("agent", lambda: [context.step("pay", payer(pipeline), name) for name in "ab"])
        context.step("pay", payer(pipeline), "c")

    task = pipeline.deploy(flow)
    pipeline.app.budget("tenant", usd=1)
    pipeline.handle = task.options(labels=ACME).enqueue()
    assert (pipeline.run().wait_reason, pipeline.handle.cost().usd) == ("budget", 2)


def test_a_task_that_a_step_enqueues_is_erased_with_its_tenant(pipeline):
    def flow(context):
        def send():
            pipeline.store.enqueue_batch([{"queue": "default", "kind": "other", "brief": {"to": "ada"}}])
            pipeline.store.enqueue("default", "Write to ada")
            leaf.enqueue_many([1])
            leaf.options(labels={"user": "ada"}).enqueue(2)
            pipeline.store.enqueue("default", "Rebuild the index", labels={}, task_id="shared-words")
            leaf.options(labels={}, task_id="shared-step").enqueue(3)

        context.step("send", send)
        context.enqueue(leaf.options(labels={}, task_id="shared-context"), 4)

    leaf = pipeline.child(read_labels)
    pipeline.handle = pipeline.deploy(flow).options(labels=ACME).enqueue()
    pipeline.run()
    leaf.options(task_id="outside").enqueue(5)
    assert len(pipeline.store.tasks(labels=ACME | {"user": "ada"}).tasks) == 1
    for task in pipeline.store.tasks(state="ready").tasks:
        pipeline.store.cancel(task.task_id)
    pipeline.store.erase_tasks(labels=ACME)

    left = {task.task_id for task in pipeline.store.tasks().tasks}
    assert left == {"shared-words", "shared-step", "shared-context", "outside"}


def test_a_unique_key_is_scoped_by_labels(pipeline):
    task = pipeline.deploy(lambda tenant: tenant).options(unique_key="2026-12")
    handles = [task.options(labels=each).enqueue(each["tenant"]) for each in (ACME, ZETA, ACME)]
    pipeline.handle = handles[0]
    pipeline.run()

    assert [handle.result(timeout=0) for handle in handles] == ["acme", "zeta", "acme"]
    assert handles[0].task_id == handles[2].task_id
