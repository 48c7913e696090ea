"""A replay that no longer reaches half-finished work stops instead of succeeding."""

import asyncio

import pytest

from tessera.testing import run_task

UNFINISHED = "an earlier attempt left unfinished"


def unpaid(pipeline):
    return [{"id": number} for number in "123" if f"pay {number}" not in pipeline.effects]


def test_an_item_that_left_its_list_is_finished_once_it_is_back(pipeline):
    restored = []

    def ship(context, order):
        context.options(key=f"ship-{order['id']}").step("ship", pipeline.effect, f"ship {order['id']}")

    def flow(context):
        for order in restored or unpaid(pipeline):
            context.options(key=f"pay-{order['id']}").step("pay", pipeline.effect, f"pay {order['id']}")
            ship(context, order)

    pipeline.failures["ship 2"] = 1
    pipeline.start(flow)

    assert f"{UNFINISHED} at 'ship'" in pipeline.finish().last_error
    assert pipeline.retry().state == "dead"
    restored.append({"id": "2"})
    assert pipeline.retry().state == "done"
    assert pipeline.effects == ["pay 1", "ship 1", "pay 2", "ship 2", "pay 3", "ship 3", "ship 2"]


@pytest.mark.parametrize("has_keys", [False, True])
@pytest.mark.parametrize("event", ["failure", "crash", "sleep", "approval"])
def test_skipping_the_rest_stops_until_that_is_accepted(pipeline, has_keys, event):
    def keyed(context, name):
        return context.options(key=name) if has_keys else context

    async def flow(context):
        if "pay" in pipeline.effects:
            return
        await keyed(context, "pay").step("pay", pipeline.effect, "pay")
        if event == "sleep":
            await keyed(context, "wait").sleep(1)
        if event == "approval":
            await keyed(context, "wait").approval("Ship?", timeout=1)
        await keyed(context, "ship").step("ship", ship, "ship")

    ship = pipeline.hang if event == "crash" else pipeline.effect
    pipeline.failures["ship"] = 1
    pipeline.enqueue(flow)
    if event == "crash":
        pipeline.stop_worker_at("ship")

    assert UNFINISHED in (pipeline.finish().last_error or "")
    assert pipeline.retry("reuse").state == "done"


def test_a_crash_between_the_steps_of_concurrent_items_stops(pipeline):
    async def process(context, number):
        await context.options(key=f"pay-{number}").step("pay", pipeline.effect, f"pay {number}")
        await context.options(key=f"ship-{number}").step("ship", ship, f"ship {number}")

    async def ship(name):
        await (pipeline.hang(name) if name == "ship 2" else asyncio.sleep(0))

    async def flow(context):
        await asyncio.gather(*(process(context, order["id"]) for order in unpaid(pipeline)))

    pipeline.enqueue(flow)
    pipeline.stop_worker_at("ship 2")

    assert f"{UNFINISHED} after 'pay'" in (pipeline.finish().last_error or "")


def test_removing_a_broken_step_stops_nothing(pipeline):
    def flow(context):
        context.step("pay", pipeline.effect, "pay")
        context.options(retries=0).step("ship", pipeline.effect, "ship")

    def without_shipping(context):
        context.step("pay", pipeline.effect, "pay")

    pipeline.failures["ship"] = 1
    assert pipeline.start(flow).state == "dead"
    pipeline.deploy(without_shipping)

    assert pipeline.retry().state == "done"


@pytest.mark.costly
def test_finished_work_may_be_left_out(pipeline):
    def check(order):
        order["is_checked"] = True

    def flow(context):
        for order in unpaid(pipeline):
            number = order["id"]
            context.options(key=f"check-{number}").step("check", check, order)
            if not context.options(key=f"pay-{number}").step("pay", pipeline.effect, f"pay {number}"):
                context.options(key=f"alert-{number}").step("alert", pipeline.effect, "alert")

    def guarded(context):
        if "mail" not in pipeline.effects:
            context.step("mail", pipeline.effect, "mail")

    run_task(pipeline.deploy(flow), check_replay="every_step")
    run_task(pipeline.deploy(guarded), check_replay="every_step")

    assert pipeline.effects == ["pay 1", "pay 2", "pay 3", "mail"]
