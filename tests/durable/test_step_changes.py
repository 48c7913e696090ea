"""A replay repeats a step's changes to plain data. Other changes stop it."""

import asyncio
import heapq
import io
import json
import logging
import os
import queue
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from types import SimpleNamespace

import httpx
import msgspec
import pytest

from tessera.testing import run_task
from tests.durable.orm_models import Ticket


class Pager:
    def __init__(self):
        self.next_token, self.terms = "", {}

    def fetch(self):
        self.next_token += "x"
        self.terms["cookie"] = self.terms["secretary"] = self.next_token
        return self.next_token


def test_names_do_not_affect_what_is_repeated(pipeline, caplog):
    def flow(context):
        pager, pages = Pager(), []
        while len(pages) < 3:
            pages.append(context.step("page", pager.fetch))
            context.sleep(1)
        return [pages, pager.terms]

    pipeline.start(flow)
    pipeline.finish()

    assert pipeline.result == [["x", "xx", "xxx"], {"cookie": "xxx", "secretary": "xxx"}]
    assert not caplog.text


@pytest.mark.parametrize("is_kept", [True, False])
def test_a_secret_from_the_environment_is_repeated_but_not_stored(pipeline, monkeypatch, is_kept):
    def flow(context):
        headers = {}
        context.step("log in", lambda: headers.update(any=f"Bearer {os.environ['SERVICE_KEY']}"))
        context.sleep(1)
        return headers["any"].upper()

    monkeypatch.setenv("SERVICE_KEY", "open-sesame-0123456789")
    task = pipeline.start(flow)
    assert "sesame" not in json.dumps(msgspec.to_builtins(pipeline.store.steps(task.task_id)))

    if is_kept:
        pipeline.run(1)
        assert pipeline.result == "BEARER OPEN-SESAME-0123456789"
    else:
        monkeypatch.delenv("SERVICE_KEY")
        assert "SERVICE_KEY" in pipeline.run(1).last_error


@pytest.mark.costly
@pytest.mark.parametrize(
    ("create", "change"),
    [
        (Ticket, lambda row: setattr(row, "id", 1)),
        (lambda: Ticket(id={"state": "new"}), lambda row: row.id.update(state="done")),
        (httpx.Headers, lambda headers: headers.update({"a": "b"})),
        (io.StringIO, lambda text: text.write("a")),
        (queue.Queue, lambda items: items.put(1)),
        (queue.SimpleQueue, lambda items: items.put(1)),
        (lambda: iter([1, 2]), next),
        (lambda: (number for number in range(3)), next),
        (lambda: map(str, [1, 2]), next),
    ],
)
def test_a_change_that_is_not_repeated_stops_the_replay(pipeline, create, change):
    def flow(context):
        context.step("edit", change, create())

    task = pipeline.deploy(flow)
    run_task(task, check_replay=False)

    with pytest.raises(AssertionError, match="not deterministic") as raised:
        run_task(task)
    assert f"step 'edit' changed argument 1 ({type(create()).__name__})" in str(raised.value.__cause__)


def test_a_change_that_cannot_be_stored_stops_the_replay(pipeline):
    def flow(context):
        context.step("add", lambda items: items.append(Pager()), [])
        context.sleep(1)

    pipeline.start(flow)

    assert "Pager cannot be stored" in pipeline.run(1).last_error
    assert pipeline.retry("rerun").state == "done"


@pytest.mark.parametrize("is_wrapped", [False, True])
def test_a_later_step_gets_the_settings_of_a_client_but_no_credential_is_stored(pipeline, is_wrapped):
    def echo(request):
        return httpx.Response(
            200, json=[str(request.url), *map(request.headers.get, ["X-Account", "Accept"])]
        )

    def flow(context):
        def choose(held, account):
            client = held.client if is_wrapped else held
            client.headers.update({"X-Account": account, "Authorization": "Basic c2VzYW1l"})
            client.headers["X-Session"] = "token".upper()
            del client.headers["Accept"]
            client.params = {"tag": ["a", "b"], "api_key": "c2VzYW1l"}
            client.base_url = "http://127.0.0.1/acme/"

        def fetch(held):
            return (held.client if is_wrapped else held).get("orders").json()

        with httpx.Client(transport=httpx.MockTransport(echo)) as client:
            held = SimpleNamespace(client=client) if is_wrapped else client
            context.step("choose", choose, held, "acme")
            context.sleep(1)
            return context.step("fetch", fetch, held)

    pipeline.start(flow)
    pipeline.run(1)

    assert pipeline.result == ["http://127.0.0.1/acme/orders?tag=a&tag=b", "acme", None]
    stored = str(pipeline.store.steps(pipeline.task.task_id))
    assert [secret for secret in ("c2VzYW1l", "TOKEN") if secret in stored] == []


def test_the_bookkeeping_of_a_client_is_no_change(pipeline, caplog):
    def flow(context):
        def fetch():
            with lock:
                log.debug("fetching")
                return client.get("http://127.0.0.1/").status_code

        lock, log = threading.Semaphore(), logging.getLogger("new")
        transport = httpx.MockTransport(lambda request: httpx.Response(200, headers={"set-cookie": "a=b"}))
        with httpx.Client(transport=transport) as client:
            return context.step("fetch", fetch)

    assert run_task(pipeline.deploy(flow)).result == 200
    assert not caplog.text


@pytest.mark.parametrize("old", [[], 0])
def test_a_change_to_a_renamed_attribute_is_an_error(pipeline, old):
    def say(chat):
        vars(chat)[name] += [1] if old == [] else 1

    def flow(context):
        context.step("say", say, SimpleNamespace(**{name: old * 1}))
        context.sleep(1)

    name = "turns"
    pipeline.start(flow)
    name = "messages"

    assert (
        "changed argument 1, which now has another structure (KeyError('turns'))"
        in pipeline.run(1).last_error
    )


def test_a_change_to_a_renamed_variable_is_an_error(pipeline):
    def before(context):
        pager = Pager()
        context.step("page", lambda: pager.fetch())
        context.sleep(1)

    def after(context):
        reader = Pager()
        context.step("page", lambda: reader.fetch())

    pipeline.start(before)
    pipeline.deploy(after)

    assert "`pager`, which it no longer uses" in pipeline.run(1).last_error


@pytest.mark.costly
@pytest.mark.parametrize("in_threads", [False, True])
def test_a_library_call_in_unordered_steps_is_repeated_on_request(pipeline, in_threads):
    def pooled(context):
        def push(number):
            together.wait()
            heapq.heappush(best, number)

        best = []
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(lambda number: context.step("push", push, number), [3, 1, 2]))
        context.sleep(1)
        return sorted(best)

    async def gathered(context):
        async def push(number):
            heapq.heappush(best, number)

        async def branch(number):
            await asyncio.to_thread(int)
            await context.step("push", push, number)

        best = []
        await asyncio.gather(*map(branch, [3, 1, 2]))
        await context.sleep(1)
        return sorted(best)

    together = threading.Barrier(3)
    pipeline.start(pooled if in_threads else gathered)
    assert "changed the captured variable `best`" in pipeline.run(1).last_error
    pipeline.retry("reuse")

    assert pipeline.result == [1, 2, 3]


@dataclass
class Totals:
    inside: int = 0
    outside: int = 0


@pytest.mark.costly
def test_what_other_threads_do_between_steps_counts_once(pipeline):
    together, turns = threading.Barrier(3), [threading.Event() for _ in range(4)]

    def flow(context):
        def count(number):
            together.wait()
            turns[number].wait()
            totals.inside += 1

        def work(number):
            context.step("count", count, number)
            totals.outside += 1
            turns[number + 1].set()

        totals = Totals()
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(work, order))
        context.sleep(1)
        return [totals.inside, totals.outside]

    order = [0, 1, 2]
    turns[0].set()
    pipeline.start(flow)
    order.reverse()
    pipeline.run_past_stops(1)

    assert pipeline.result == [3, 3]


def test_what_another_branch_does_after_outside_io_counts_once(pipeline):
    started, added = threading.Event(), asyncio.Event()

    async def flow(context):
        async def ask(number):
            if number:
                started.set()
                await added.wait()
            return totals.inside

        async def branch(number):
            async with slot:
                await context.step("ask", ask, number)
            if number:
                started.set()
            else:
                await asyncio.to_thread(started.wait)
                totals.outside += 1
                added.set()

        totals, slot = Totals(), asyncio.Lock()
        await asyncio.gather(branch(0), branch(1))
        await context.sleep(1)
        return totals.outside

    pipeline.start(flow)
    started.clear()
    pipeline.run(1)

    assert pipeline.result == 1


@pytest.mark.parametrize("in_step", [False, True])
def test_overlapping_steps_that_change_shared_data_are_repeated(pipeline, in_step):
    async def flow(context):
        async def spend(number):
            budget["left"] -= in_step
            await together.wait()

        async def branch(number):
            await context.step("spend", spend, number)
            budget["left"] -= not in_step

        budget = {"left": 10}
        await asyncio.gather(*map(branch, range(3)))
        return budget["left"]

    together = asyncio.Barrier(3)

    assert run_task(pipeline.deploy(flow)).result == 7


@dataclass
class Notes:
    def __post_init__(self):
        self.lines = []


def test_a_change_is_repeated_in_an_object_that_the_task_has_published(pipeline):
    published = []

    def flow(context):
        trace, notes = "abcd", Notes()
        published.append(notes)
        context.step("note", lambda: notes.lines.append(len(trace)))
        return notes.lines

    assert run_task(pipeline.deploy(flow)).result == [4]


def test_a_result_is_a_copy_in_the_first_run_too(pipeline):
    def flow(context):
        mine = []
        result = context.step("twice", lambda: {"a": mine, "b": mine})
        result["a"].append(1)
        return [mine, result]

    assert run_task(pipeline.deploy(flow)).result == [[], {"a": [1], "b": []}]


@pytest.mark.parametrize("secret", ["first line\nopen sesame", 'open "sesame" now', "0123456789abc-sesame"])
def test_a_secret_with_escapes_or_another_secret_in_it_is_not_stored(pipeline, monkeypatch, secret):
    def log_in(headers):
        headers["any"] = os.environ["SERVICE_KEY"]

    def flow(context):
        context.step("log in", log_in, headers := {})
        context.sleep(1)
        return headers == {"any": secret}

    monkeypatch.setenv("SHORTER_KEY", "0123456789abc")
    monkeypatch.setenv("SERVICE_KEY", secret)
    task = pipeline.start(flow)
    pipeline.run(1)

    assert pipeline.result is True
    assert "sesame" not in json.dumps(msgspec.to_builtins(pipeline.store.steps(task.task_id)))


@pytest.mark.parametrize("module", ["settings", "logging_settings"])
def test_long_lived_state_is_left_alone_whatever_its_module_is_called(pipeline, module):
    registry = type("Registry", (), {"__module__": module})()
    registry.seen = []

    def flow(context):
        context.options(key="note").step("note", list.append, registry.seen, 1)
        context.sleep(1)

    pipeline.start(flow)
    registry.seen.clear()

    assert (pipeline.run(1).state, registry.seen) == ("done", [])
