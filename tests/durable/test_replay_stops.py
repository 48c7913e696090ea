"""A replay that could give a wrong result stops, and an operator can continue it without editing code."""

import asyncio
import csv
import io
import itertools
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from email.message import EmailMessage
from uuid import uuid4

import httpx
import jinja2
import pytest

from tessera.errors import CodeChanged, InvalidRequest, TaskFailed
from tessera.testing import run_task


class Quoter:
    def __init__(self, price, effect):
        self.price, self.effect = price, effect

    def quote(self):
        return self.effect(f"quote {self.price} #")


QUOTES = {
    "captured": lambda context, effect, price: context.step("quote", lambda: effect(f"quote {price} #")),
    "argument": lambda context, effect, price: context.step("quote", effect, f"quote {price} #"),
    "attribute": lambda context, effect, price: context.step("quote", Quoter(price, effect).quote),
    "buffer": lambda context, effect, price: context.step(
        "quote", lambda text: effect(text.getvalue()), io.StringIO(f"quote {price} #")
    ),
}


@pytest.fixture(params=[(form, key) for form in QUOTES for key in (None, "once")], ids=str)
def shop(request, pipeline):
    """A pipeline that has stopped, because its price has changed during an approval."""
    form, key = request.param
    prices = [100]

    def flow(context):
        try:
            quote = QUOTES[form](context.options(key=key), lambda text: pipeline.effect(text), prices[-1])
            context.approval(quote)
            context.sleep(1)
        except Exception:
            pipeline.effect("handler")
            raise
        return quote

    pipeline.start(flow)
    prices.append(900)
    assert pipeline.answer("quote 100 #1").state == "dead"
    return pipeline


def test_a_stop_runs_no_handler_and_names_its_step_and_remedies(shop):
    task = shop.task

    assert shop.effects == ["quote 100 #"]
    assert "'quote' now " in task.last_error
    assert f"tessera retry {task.task_id} --reuse-changed" in task.last_error
    assert f"repeats its effects, run `tessera retry {task.task_id} --rerun-changed`" in task.last_error
    assert shop.doubts == []


@pytest.mark.costly
def test_a_plain_retry_stops_again(shop):
    assert shop.retry().state == "dead"


@pytest.mark.costly
def test_the_operator_keeps_the_recorded_result(shop):
    shop.retry("reuse")
    shop.finish()

    assert (shop.result, shop.effects) == ("quote 100 #1", ["quote 100 #"])


@pytest.mark.costly
def test_the_operator_runs_the_step_again_and_is_asked_again(shop):
    shop.retry("rerun")
    shop.answer("quote 900 #1")
    shop.finish()

    assert (shop.result, shop.effects) == ("quote 900 #1", ["quote 100 #", "quote 900 #"])


def test_a_captured_part_of_a_global_must_match(pipeline):
    def flow(context):
        order = orders[1]
        context.step("quote", lambda: order["price"])
        context.sleep(1)

    orders = {1: {"price": 100}}
    pipeline.start(flow)
    orders[1]["price"] = 900

    assert "`order` differs" in pipeline.run(1).last_error


def test_a_decision_covers_only_the_variable_that_was_named(pipeline):
    def flow(context):
        request, price = uuid4().hex, prices[-1]
        for number in range(3):
            context.step(f"quote {number}", lambda: (request, price))
            context.sleep(1)

    prices = [100]
    pipeline.start(flow)
    assert "`request` differs" in pipeline.run(1).last_error
    assert pipeline.retry("reuse").state == pipeline.run(1).state == "ready"
    prices.append(900)

    error = pipeline.run(1).last_error
    assert "`price` differs). price was 100 and is now 900" in error
    assert "request" not in error


def test_a_value_that_differs_on_every_run_is_not_paid_for_on_every_run(pipeline):
    def flow(context):
        result = context.step("ask", lambda request: pipeline.effect("a"), uuid4().hex)
        context.sleep(1)
        context.sleep(1)
        return result

    pipeline.start(flow)
    pipeline.run(1)
    pipeline.retry("rerun")
    assert pipeline.run(1).state == "dead"
    pipeline.retry("reuse")

    assert (pipeline.finish().state, pipeline.result) == ("done", "a2")


def test_an_undo_withdraws_the_decision(pipeline):
    def flow(context):
        context.step("ask", len, uuid4().hex)
        context.sleep(1)

    pipeline.start(flow)
    stopped = pipeline.run(1).task_id
    pipeline.store.undo_change(pipeline.store.requeue_tasks([stopped], on_change="reuse").change_id)
    pipeline.store.requeue_tasks([stopped])

    assert pipeline.run().state == "dead"
    with pytest.raises(InvalidRequest, match="cannot be combined"):
        pipeline.store.requeue(pipeline.task.task_id, on_change="reuse", from_scratch=True)


@pytest.mark.parametrize("declared", [True, False])
def test_a_step_with_a_key_runs_again_only_if_its_own_stop_says_so(pipeline, declared):
    def flow(context):
        draft = context.step("draft", pipeline.effect, prompt)
        context.options(key="payment").step("pay", lambda draft: pipeline.effect("pay"), draft)
        context.sleep(1)

    prompt = "old"
    pipeline.start(flow, rerun_changed=declared)
    prompt = "new"
    task = pipeline.run(1) if declared else pipeline.run(1) and pipeline.retry("rerun")

    assert "'pay' now has" in task.last_error
    pipeline.retry("reuse")
    assert (pipeline.finish().state, pipeline.effects) == ("done", ["old", "pay", "new"])


def test_a_key_allows_another_name_and_function(pipeline):
    pipeline.start(lambda context: [context.options(key="k").step("old", repr, "a"), context.sleep(1)])
    pipeline.deploy(lambda context: [context.options(key="k").step("new", ascii, "a"), context.sleep(1)])

    assert pipeline.run(1).state == "done"


@pytest.mark.parametrize("key", [None, "payment"])
def test_an_inner_step_with_other_captured_data_is_not_repeated(pipeline, key):
    def flow(context):
        def outer():
            trace = uuid4().hex
            context.options(key=key).step("pay", lambda: trace and pipeline.effect("pay"))
            pipeline.effect("a")

        context.step("outer", outer)

    pipeline.failures["a"] = 1
    pipeline.start(flow)

    assert "`trace` differs" in pipeline.finish().last_error
    assert (pipeline.retry("reuse").state, pipeline.effects) == ("done", ["pay", "a", "a"])


def test_a_stop_can_be_caught_by_name_but_not_suppressed(pipeline):
    def flow(context):
        try:
            context.step("ask", len, uuid4().hex)
        except CodeChanged:
            return pipeline.effect("noticed")
        return context.sleep(1)

    pipeline.start(flow)

    assert (pipeline.run(1).state, pipeline.effects) == ("dead", ["noticed"])


@pytest.mark.parametrize("is_async", [False, True])
def test_a_child_that_stops_runs_no_handler_of_its_parent(pipeline, is_async):
    @pipeline.child
    def child(context):
        context.step("ask", len, uuid4().hex)
        context.sleep(1)
        return "answer"

    def flow(context):
        try:
            return context.call(child)
        except TaskFailed:
            context.step("refund", pipeline.effect, "refund")

    async def async_flow(context):
        try:
            return await context.call(child)
        except TaskFailed:
            await context.step("refund", pipeline.effect, "refund")

    pipeline.start(async_flow if is_async else flow)
    assert "in its child t_" in pipeline.finish().last_error
    pipeline.retry("reuse")

    assert (pipeline.finish().state, pipeline.result, pipeline.effects) == ("done", "answer", [])


def test_a_stop_lets_running_children_finish(pipeline):
    @pipeline.child
    def child(context, seconds: int):
        try:
            context.sleep(seconds)
        except BaseException:
            context.step("clean up", pipeline.effect, "cancelled")
            raise
        return seconds

    async def flow(context):
        await context.step("ask", len, uuid4().hex)
        return await asyncio.gather(context.call(child, 1), context.call(child, 500))

    pipeline.start(flow)
    assert pipeline.run(2).state == "waiting"
    assert pipeline.finish().state == "dead"
    pipeline.retry("reuse")

    assert (pipeline.result, pipeline.effects) == ([1, 500], [])


@dataclass
class Document:
    text: str = ""


def with_writer(kind, *fields):
    buffer = io.StringIO()
    return kind(buffer, *fields), buffer.getvalue


def add_recipient(message):
    message["To"] = "a@b"


def add_buffer(entries):
    entries["a"] = io.StringIO("a")


def and_reader(value, read):
    return value, lambda: read(value)


# How to create an object and a function that reads it, how a step changes it, and what must then be read.
CHANGES = {
    "counter": (lambda: and_reader(itertools.count(1), next), next, 2),
    "generator": (lambda: and_reader((each for each in "ab"), next), next, "b"),
    "buffer": (lambda: and_reader(io.StringIO(), io.StringIO.getvalue), lambda it: it.write("a"), "a"),
    "mail": (lambda: and_reader(EmailMessage(), lambda it: str(it["To"])), add_recipient, "a@b"),
    "csv": (lambda: with_writer(csv.writer), lambda it: it.writerow("a"), "a\r\n"),
    "dict csv": (lambda: with_writer(csv.DictWriter, "a"), lambda it: it.writeheader(), "a\r\n"),
    "nested": (lambda: and_reader({}, lambda it: it["a"].read()), add_buffer, "a"),
    "large": (
        lambda: and_reader([Document() for _ in range(6_000)], lambda it: it[-1].text),
        lambda it: setattr(it[-1], "text", "a"),
        "a",
    ),
}  # fmt: skip


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("name", CHANGES)
@pytest.mark.costly
def test_a_change_that_cannot_be_repeated_stops_the_replay(pipeline, name, is_async):
    create, change, expected = CHANGES[name]

    def flow(context):
        value, read = create()
        context.step("fill", lambda: change(value))
        context.approval("First?")
        context.approval("Second?")
        return read()

    async def async_flow(context):
        value, read = create()
        await context.step("fill", lambda: change(value))
        await context.approval("First?")
        await context.approval("Second?")
        return read()

    pipeline.start(async_flow if is_async else flow)
    assert "step 'fill' changed " in pipeline.answer("First?").last_error
    pipeline.retry("rerun")
    pipeline.answer("Second?")

    assert pipeline.result == expected


def test_a_file_that_a_replay_empties_stops_it_but_one_that_is_read_does_not(pipeline, tmp_path):
    def flow(context, mode: str):
        with (tmp_path / "out").open(mode) as file:
            context.step("use", lambda: file.read() if mode == "r" else file.write("text"))
        context.sleep(1)

    for mode, state in {"w": "dead", "a": "done", "r": "done"}.items():
        pipeline.start(flow, mode)
        assert pipeline.run(1).state == state


def test_a_cursor_that_steps_advance_stops_the_replay(pipeline):
    def flow(context):
        with closing(sqlite3.connect(":memory:")) as connection:
            cursor = connection.cursor()
            context.step("query", lambda: bool(cursor.execute("select 1 union select 2")))
            context.sleep(1)
            return context.step("page", cursor.fetchall)

    pipeline.start(flow)

    assert "step 'query' changed the captured variable `cursor`" in pipeline.run(1).last_error


@pytest.mark.parametrize("is_file", [False, True])
def test_a_stream_continues_where_a_step_has_left_it(pipeline, tmp_path, is_file):
    def flow(context):
        with (tmp_path / "in").open() if is_file else io.StringIO("a\nb\n") as lines:
            return [
                context.step("read", lines.readline),
                context.sleep(1),
                context.step("read", lines.readline),
            ]

    (tmp_path / "in").write_text("a\nb\n")
    pipeline.start(flow)
    pipeline.run(1)

    assert pipeline.result == ["a\n", None, "b\n"]


def test_a_client_that_replaces_the_functions_own_stops_the_replay(pipeline):
    def flow(context):
        with httpx.Client() as staging, httpx.Client() as production:
            assistant = Assistant()
            assistant.client = staging
            context.step("switch", setattr, assistant, "client", production)
        context.sleep(1)

    pipeline.start(flow)

    assert "step 'switch' changed argument 1 (Assistant)" in pipeline.run(1).last_error


def test_the_operator_continues_without_a_harmless_change(pipeline):
    def flow(context):
        log = io.StringIO()
        for text in "ab":
            context.step("say", lambda text: log.write(pipeline.effect(text)), text)
            context.sleep(1)

    pipeline.start(flow)
    assert "the captured variable `log` (StringIO)" in pipeline.run(1).last_error
    pipeline.retry("reuse")

    assert (pipeline.finish().state, pipeline.effects) == ("done", ["a", "b"])


@pytest.mark.costly
def test_large_captured_data_must_match_too(pipeline):
    def flow(context):
        documents = [Document(text) for text in texts]
        context.step("count", lambda: len(documents))
        context.sleep(1)
        context.sleep(1)

    texts = ["a"] * 6_000
    pipeline.start(flow)
    assert pipeline.run(1).state == "ready"
    texts[-1] = "b"

    assert "`documents` differs" in pipeline.run(1).last_error


def test_what_steps_change_in_threads_stops_the_replay(pipeline):
    def flow(context):
        def count(number):
            totals["count"] += 1

        totals = {"count": 0}
        with ThreadPoolExecutor(1) as pool:
            list(pool.map(lambda number: context.step("count", count, number), range(4)))
        context.sleep(1)
        return totals

    pipeline.start(flow)
    assert "changed the captured variable `totals`" in pipeline.run(1).last_error
    pipeline.retry("rerun")

    assert pipeline.result == {"count": 4}


def test_an_interrupted_step_does_not_repeat_a_change_that_another_has_recorded(pipeline):
    async def flow(context):
        async def add(name):
            seen.append(name)
            await together.wait()
            if name == "slow":
                await asyncio.sleep(0.05)
                pipeline.effect(name)

        seen, together = [], asyncio.Barrier(2)
        await asyncio.gather(context.step("add", add, "quick"), context.step("add", add, "slow"))
        return seen

    pipeline.failures["slow"] = 1
    pipeline.start(flow)

    assert "would then count twice" in pipeline.finish().last_error


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_global_argument_must_still_have_its_change(pipeline, is_restarted):
    def version(outbox):
        return lambda context: [context.step("add", list.append, outbox, "a"), context.sleep(1), outbox]

    first = []
    pipeline.start(version(first))
    pipeline.deploy(version([] if is_restarted else first))

    assert pipeline.run(1).state == ("dead" if is_restarted else "done")


class Assistant:
    client = None

    def ask(self):
        self.client = self.client or httpx.Client()
        self.client.close()


def test_a_template_environment_does_not_stop_a_replay(pipeline):
    def flow(context):
        templates = jinja2.Environment(loader=jinja2.DictLoader({"a": "Hello"}))
        return context.step("render", lambda: templates.get_template("a").render())

    assert run_task(pipeline.deploy(flow)).result == "Hello"


def test_sending_a_message_does_not_change_it(pipeline):
    def flow(context):
        message = EmailMessage()
        message.set_content("Hello")
        message.add_attachment(b"a", maintype="text", subtype="csv")
        context.step("send", lambda: len(message.as_bytes()))

    assert run_task(pipeline.deploy(flow)).step_names == ["send"]


@pytest.mark.external
def test_clients_do_not_stop_a_replay(pipeline):
    import openai

    def flow(context):
        with (
            openai.OpenAI(api_key=uuid4().hex, base_url="http://127.0.0.1") as client,
            ThreadPoolExecutor() as pool,
        ):
            context.step("ask", lambda: pool.submit(bool, client.chat).result())
        context.step("lazy", Assistant().ask)

    assert run_task(pipeline.deploy(flow), check_replay="every_step").step_names == ["ask", "lazy"]
