"""An option of one call removes no safeguard that its function declares."""

import pytest

from tessera.errors import InvalidRequest
from tests.durable.paid_steps import payer


def test_a_limit_on_tokens_keeps_the_declared_dollars(pipeline):
    def flow(context):
        for name in "abc":
            context.step("pay", payer(pipeline), name)

    pipeline.handle = pipeline.deploy(flow, budget_usd=1).options(budget_tokens=1_000_000).enqueue()
    pipeline.run()

    assert pipeline.effects == ["a"]


def test_a_call_adds_its_lock_to_the_declared_one(pipeline):
    task = pipeline.deploy(lambda: None, alone="db")
    task.enqueue()
    task.options(alone="cache").enqueue()

    assert len(pipeline.store.claim_batch("default", "w", 2)) == 1


def test_a_lock_cannot_be_split_between_queues(pipeline):
    task = pipeline.deploy(lambda: None, alone="db")

    with pytest.raises(ValueError, match="would bypass the task's lock"):
        task.options(queue="urgent")
    with pytest.raises(ValueError, match="flow also locks db"):
        pipeline.app.task(lambda: None, name="migrate", queue="urgent", alone=["cache", "db"])


def test_a_rerun_from_a_repeated_name_asks_for_a_key(pipeline):
    def flow(context):
        for part in ("first", "second"):
            context.step("summarise", pipeline.effect, part)

    pipeline.start(flow)
    with pytest.raises(InvalidRequest, match="2 steps are named 'summarise'") as raised:
        pipeline.handle.rerun("summarise")
    pipeline.handle.rerun(raised.value.detail.split("key: ")[1].split()[0])
    pipeline.run()

    assert pipeline.effects == ["first", "second"] * 2
