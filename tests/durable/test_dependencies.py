"""`needs` waits for success and `after` for any end, as on the command line."""

import pytest


@pytest.mark.parametrize(
    ("option", "effects"), [("needs", []), ("depends_on", []), ("after", ["purge"])], ids=str
)
def test_after_a_failure_only_after_starts_a_task(pipeline, option, effects):
    def flow(name: str):
        pipeline.effect(name)

    task = pipeline.deploy(flow, retries=0)
    pipeline.failures["backup"] = 1
    pipeline.handle = task.enqueue("backup")
    task.options(**{option: [pipeline.handle.task_id]}).enqueue("purge")
    pipeline.run()
    assert pipeline.effects == ["backup", *effects]

    pipeline.retry()
    assert sorted(pipeline.effects) == ["backup", "backup", "purge"]


@pytest.mark.parametrize(("field", "starts"), [("needs", False), ("after", True), ("depends_on", True)])
def test_a_request_keeps_the_specifications_meaning(store, field, starts):
    store.define_queue("q")
    earlier = store.enqueue("q", {})
    store.enqueue("q", {}, **{field: [earlier]})
    assert [lease.task_id for lease in store.claim_batch("q", "w", 2)] == [earlier]
    store.cancel(earlier)

    assert (store.claim("q", "w") is not None) is starts
