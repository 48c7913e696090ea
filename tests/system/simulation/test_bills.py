"""A provider keeps its own bill. Without crashes, Tessera's total equals it, however the calls end."""

import asyncio
from collections import Counter
from contextlib import contextmanager, suppress
from functools import partial

import pytest

import tessera
from tessera.core.errors import InvalidState
from tessera.durable import emit, record_cost
from tests.support.long_runs import LONG, costly_after, slow_after
from tests.support.simulation.cluster import simulated, sleep
from tests.support.simulation.scheduler import current_process
from tests.system.simulation.fleet import Fleet
from tests.system.simulation.history import History

AT_ONCE = 2
BUDGET_USD = 12
CALL_USD_MAX = 9


class Provider:
    """Bills a dollar for each second of a reply."""

    def __init__(self, random):
        self.random = random
        self.bills = Counter()
        self.running = 0
        self.peak = 0

    @contextmanager
    def request(self, customer):
        """Yield a reply's length in seconds, and a response whose cost the caller sets."""
        response = {"model": "m", "usage": {"prompt_tokens": 1, "completion_tokens": 1, "cost": 0}}
        self.running += 1
        self.peak = max(self.peak, self.running)
        try:
            yield self.random.choice([1, 2, 5, CALL_USD_MAX]), response
        finally:
            self.running -= 1
            self.bills[customer] += response["usage"]["cost"]
        if self.random.random() < 0.2:
            error = ValueError("the reply was truncated")
            error.completion = response
            raise error


def whole(customer):
    with current_process().provider.request(customer) as (seconds, response):
        response["usage"]["cost"] = seconds
        sleep(seconds)
    return response


def streamed(customer):
    with current_process().provider.request(customer) as (seconds, response):
        try:
            for _ in range(seconds):
                response["usage"]["cost"] += 1
                sleep(1)
                emit("word")
        finally:
            record_cost(response)
    return response


async def awaited(customer):
    with current_process().provider.request(customer) as (seconds, response):
        response["usage"]["cost"] = seconds
        record_cost(seconds)
        await asyncio.sleep(seconds)


async def concurrent(context, customer: str):
    step = context.options(uses="provider", timeout=4, retries=1).step
    await asyncio.gather(*(step(each.__name__, each, customer) for each in (whole, streamed, awaited)))


async def impatient(context, customer: str):
    for each in (whole, streamed, awaited):
        with suppress(TimeoutError):
            await asyncio.wait_for(context.options(uses="provider").step(each.__name__, each, customer), 4)
        await context.sleep(1)


def blocking(context, customer: str):
    for timeout in (None, 4):
        for each in (streamed, whole):
            context.options(uses="provider", timeout=timeout).step(each.__name__, each, customer)


def declare(store):
    app = tessera.App(store)
    app.limit("provider", at_once=AT_ONCE)
    return app, [app.task(each).options(budget_usd=BUDGET_USD) for each in (concurrent, impatient, blocking)]


def create_worker(provider, node, parallel):
    node.provider = provider
    return declare(node.store)[0].worker(parallel=parallel, **node.settings)


def play(url, seed):
    with simulated(url, seed) as cluster:
        random = cluster.random
        store = cluster.store
        provider = Provider(cluster.random)
        tasks = declare(store)[1]
        handles = {name: random.choice(tasks).enqueue(name) for name in "abcd"}
        fleet = Fleet(cluster, History(cluster), partial(create_worker, provider))
        while any(store.task(each.task_id).state in ("ready", "leased") for each in handles.values()):
            assert cluster.now < 1_500, "a task never ends"
            fleet.supervise()
            cluster.sleep(random.uniform(0, 6))
            for name, handle in handles.items():
                assert provider.bills[name] < handle.cost().budget.usd + AT_ONCE * CALL_USD_MAX
                if random.random() < 0.03:
                    with suppress(InvalidState):
                        handle.cancel("no longer needed")
            if random.random() < 0.1:
                fleet.deployment(None)
            for question in store.questions(open=True).questions:
                is_free = question.purpose != "budget"  # every step has timed out in the line for the limit
                store.answer(question.question_id, "finish" if is_free else "allow")
        fleet.deployment(None)
        cluster.until(lambda: not fleet.is_busy)

        assert Counter({name: each.cost().usd for name, each in handles.items()}) == provider.bills
        assert (
            Counter({name: each.cost().budget.spent_usd for name, each in handles.items()}) == provider.bills
        )
        assert 0 < provider.peak <= AT_ONCE


@pytest.mark.parametrize("seed", costly_after(2, range(12)) + slow_after(0, range(12, 500 if LONG else 25)))
def test_the_total_equals_the_bill(tmp_path, seed):
    play(f"{tmp_path}/store.db", seed)


@pytest.mark.parametrize("seed", range(10 if LONG else 1))
def test_the_total_equals_the_bill_on_postgres(dsn, seed):
    play(dsn, seed)
