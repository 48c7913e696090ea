"""Streams, messages, budgets and limits on steps work on every engine, and across workers."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

import tessera
from tessera.core.errors import Unavailable
from tessera.durable import emit, record_cost
from tests.support.streams import shown
from tests.support.waiting import until
from tests.system.durable.conftest import EVERYWHERE, LONG

WORKERS, PARALLEL = 3, 4
ALL_STORES = [*EVERYWHERE, pytest.param("d1", marks=pytest.mark.external)]
# The conversation covers HTTP and D1. The other tests repeat there in the slow tier.
on_each_database = pytest.mark.parametrize(
    "deployment",
    [
        "file",
        pytest.param("postgres", marks=pytest.mark.external),
        *(pytest.param(name, marks=pytest.mark.slow) for name in ("http", "d1")),
    ],
    indirect=True,
)


@pytest.fixture
def workers(deployment):
    """A function that declares tasks in the apps of several workers, and starts those."""
    tessera.App(deployment.owner).setup()
    with ExitStack() as stack:

        def start(declare, count=WORKERS):
            for _ in range(count):
                app = stack.enter_context(closing(tessera.App(deployment.url, key=deployment.key)))
                task = declare(app)
                stack.enter_context(app.background(parallel=PARALLEL))
            return task

        yield start


def the_question(store):
    until(lambda: store.questions(open=True).questions)
    (question,) = store.questions(open=True).questions
    return question.question_id


@pytest.mark.parametrize("deployment", ALL_STORES, indirect=True)
def test_a_conversation(workers, deployment):
    calls, owner = [], deployment.owner

    def reply(text):
        calls.append(text)
        emit(text)
        record_cost(1)
        if len(calls) == 1:
            raise ConnectionError("in mid-sentence")
        emit(f" {len(calls)}. ")

    def chat(context):
        while text := context.receive(str):
            context.options(retries=1, backoff=0).step("reply", reply, text)

    task = workers(lambda app: app.task(chat, budget_usd=2), count=1)
    handle = task.enqueue()
    for text in ("one", "one", "two"):
        handle.send(text, key=text)
    owner.answer(the_question(owner), "allow")
    handle.send("")

    assert shown(handle.stream()) == "one 2. two 3. "
    assert handle.cost().usd == 3
    last = [
        step for step in owner.steps(handle.task_id, inputs=True).steps if step.name == "reply" and step.input
    ][-1]
    assert '"two"' in last.input
    assert shown(task.handle(owner.rerun(handle.task_id, last.key)).stream()) == "one 2. two 4. "


@pytest.mark.costly
@on_each_database
def test_a_map_stops_within_one_step_for_each_slot(workers, deployment):
    size = 1_000 if LONG else 40
    budget, calls, owner = size // 10, [], deployment.owner

    async def pay(number):
        calls.append(number)
        await asyncio.sleep(0.01)
        record_cost(1)

    async def child(context, number: int):
        await context.step("pay", pay, number)

    def declare(app):
        async def flow(context):
            await context.map(children, range(size))

        children = app.task(child)
        return app.task(flow, budget_usd=budget)

    def is_paused():
        try:
            tasks = owner.tasks(state="ready", limit=1_000).tasks
        except Unavailable:  # on D1, if the tasks are still changing at the deadline
            return False
        return all(task.wait_reason == "budget" for task in tasks) and len(tasks) + len(calls) == size

    handle = workers(declare).enqueue()
    the_question(owner)
    until(is_paused)

    assert budget <= len(calls) < budget + WORKERS * PARALLEL
    assert handle.cost().usd == len(set(calls)) == len(calls)
    assert len(owner.questions().questions) == 1


@pytest.mark.costly
@on_each_database
def test_a_limit_counts_the_steps_of_all_workers(workers, deployment):
    running, counts = set(), []

    async def ask(number):
        running.add(number)
        counts.append(len(running))
        await asyncio.sleep(0.05)
        running.remove(number)

    async def flow(context, first: int):
        calls = context.options(uses="llm")
        await asyncio.gather(*(calls.step("ask", ask, number) for number in (first, first + 1)))

    deployment.owner.define_shared_limit("llm", at_once=2)
    task = workers(lambda app: app.task(flow))
    for handle in [task.enqueue(2 * number) for number in range(6)]:
        handle.result(timeout=120)

    assert len(counts) == 12
    assert max(counts) <= 2


@pytest.mark.costly
@on_each_database
def test_suspended_steps_get_their_turns(workers, deployment):
    async def flow(context):
        for name in "ab":
            await context.options(uses="llm").step(name, record_cost, 1)

    owner = deployment.owner
    owner.define_shared_limit("llm", at_once=1)
    owner.define_queue("other")
    owner.enqueue(queue="other", kind="k", brief={}, task_id="holder")
    token = owner.claim("other", "w").fencing_token
    assert owner.start_step("holder", token, uses=["llm"], permit="p").may_start
    task = workers(lambda app: app.task(flow))
    handles = [task.enqueue() for _ in range(20)]
    for handle in handles:
        until(lambda task_id=handle.task_id: owner.task(task_id).wait_reason == "limit:llm")
    owner.record_costs("holder", token, [{"key": "end", "permit": "p"}])

    assert [(each.result(timeout=120), each.cost().usd) for each in handles] == [(None, 2)] * 20


@on_each_database
def test_the_messages_of_agents_reach_their_workflows_stream(workers, deployment):
    async def flow(context):
        await context.step("say", emit, "Starting. ")
        await asyncio.gather(*(tessera.CodingAgent().run(name) for name in "ab"))

    def work(_):
        while (lease := owner.claim("tasks", "agent", wait_seconds=20)) is None:
            assert handle.state() != "dead"
        for number in (1, 1, 2, 3):  # one request is repeated
            entry = {"kind": "message", "text": f"{lease.brief['prompt']}{number} "}
            owner.append_transcript(lease.task_id, lease.fencing_token, number, [entry])
        output = {"answer": "", "branch": None, "task": lease.task_id, "cost_usd": 0}
        owner.submit(lease.task_id, lease.fencing_token, output, lease.task_id)

    owner = deployment.owner
    owner.define_queue("tasks")
    handle = workers(lambda app: app.task(flow), count=1).enqueue()
    with ThreadPoolExecutor() as agents:
        list(agents.map(work, range(2)))

    assert sorted(shown(handle.stream(), "|").split("|")) == ["Starting. ", "a1 a2 a3 ", "b1 b2 b3 "]
