"""A worker ends a lease with an event of a change, and another worker continues the task."""

import asyncio
import threading

import pytest

import tessera
from tessera.changes.change import Ending
from tessera.changes.events import Accepted, Redirected, Stopped, Submitted
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.errors import Unavailable
from tessera.worker import Worker
from tessera.worker.outcomes import HandOn


class Reports:
    def __init__(self):
        self.words = []

    def settled(self, report):
        self.words.append((report.lease.task_id, report.word))


@pytest.fixture
def store(tmp_path):
    with tessera.open(str(tmp_path / "store.db")) as store:
        store.define_queue("q", coding_agents=True, heartbeat_seconds=1, miss_limit=10)
        store.enqueue("q", "k", {}, task_id="a")
        yield store


def reporting(event):
    return HandOn(lambda store, task_id, token: store.advance_code_change(task_id, event, token))


def run(store, handler, *, is_lander=False, **mode):
    reports = Reports()
    addressing = {"addresses": [DEFAULT_LANDER], "only_addressed": ["q"]} if is_lander else {}
    worker = Worker("q", store, listener=reports, poll_seconds=0.05, **addressing)
    worker.handles()(handler)
    worker.run(**mode)
    return reports.words


def test_each_draining_worker_ends_without_the_other(store):
    store.enqueue("q", "k", {}, task_id="b")
    submitted = reporting(Submitted(None, lands=True))
    assert run(store, lambda *_: submitted, drain=True) == [("a", "handed on"), ("b", "handed on")]
    store.enqueue("q", "k", {}, task_id="c")
    events = {"a": Accepted(), "b": Stopped(Ending.REJECTED, "no")}
    reports = run(store, lambda lease, _: reporting(events[lease.task_id]), is_lander=True, drain=True)
    assert reports == [("a", "done"), ("b", "cancelled")]


def test_a_lost_response_is_not_a_lost_lease(store):
    responses = []

    async def send(store, task_id, token):
        responses.append(await store.advance_code_change(task_id, Submitted(None, lands=True), token))
        if len(responses) == 1:
            raise Unavailable("the connection was reset", definite=False)
        return responses[-1]

    assert run(store, lambda *_: HandOn(send), once=True) == [("a", "handed on")]
    assert len(responses) == 2


def test_an_impossible_event_fails_the_task(store):
    assert run(store, lambda *_: reporting(Accepted()), once=True) == [("a", "failed")]
    assert "could not be handed on" in store.task("a").last_error


def test_a_redirect_interrupts_the_handler(store):
    was_interrupted = threading.Event()

    async def handler(lease, context):
        await asyncio.to_thread(store.advance_code_change, "a", Redirected("use a list"))
        try:
            await asyncio.sleep(30)
        except asyncio.CancelledError:
            was_interrupted.set()
            raise

    assert run(store, handler, once=True) == [("a", "lost")]
    assert was_interrupted.is_set()
