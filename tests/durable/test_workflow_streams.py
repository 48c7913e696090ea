"""One stream has the events of a whole workflow, on every engine."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

import tessera
from tessera.core.locations.store_urls import is_d1
from tessera.durable import emit
from tessera.errors import Unavailable
from tessera.testing import World, temporary_store
from tests.durable.pipelines import Pipeline
from tests.support.streams import events_of, shown
from tests.system.cloudflare.databases import Databases

WHOLE = {"children": True, "compact": True}
on_every_engine = pytest.mark.parametrize(
    "url",
    ["sqlite", *(pytest.param(each, marks=pytest.mark.external) for each in ("postgres", "d1"))],
    indirect=True,
)


@pytest.fixture(scope="module")
def d1_urls():
    with Databases(3) as databases:
        yield list(databases.urls)


@pytest.fixture
def url(request, tmp_path):
    if (engine := getattr(request, "param", "sqlite")) == "d1":
        return request.getfixturevalue("d1_urls").pop()
    return request.getfixturevalue("dsn") if engine == "postgres" else str(tmp_path / "store.db")


@pytest.fixture
def pipeline(url):
    with tessera.open(url, runtime=(world := World()).runtime()) as store:
        yield Pipeline(store, world)


def read(pipeline, after=None):
    return events_of(pipeline.store, pipeline.handle.task_id, after, **WHOLE)


def start_family(pipeline):
    """Run a parent, a child and a grandchild. A step's text shows how often it has run."""

    def say(name):
        emit(name)
        emit(pipeline.effect(name)[-1])

    def leaf(context):
        context.step("say", say, "leaf")

    def branch(context):
        context.step("say", say, "branch")
        context.call(grandchild)
        context.step("say", say, "twig")

    def flow(context):
        context.step("first", say, "first")
        context.call(child)
        context.step("last", say, "last")

    grandchild = pipeline.child(leaf, name="leaf", queue="leaves")
    child = pipeline.child(branch, name="branch", retries=0)
    pipeline.start(flow, retries=0)
    return pipeline.finish()


def test_events_name_their_task_and_other_readers_see_nothing_new(pipeline):
    pipeline.failures["leaf"] = 1
    root, events = start_family(pipeline).task_id, read(pipeline)
    ended = [event.task_id for event in events if (event.type, event.data) == ("step_end", "done")]

    assert shown(events, " ") == "first1 branch1 leaf2 twig1 last1"
    assert [pipeline.store.task(each).kind for each in ended] == ["flow", "branch", "leaf", "branch", "flow"]
    assert shown(events_of(pipeline.store, ended[1], children=True), " ") == "branch1 leaf2 twig1"
    assert list(pipeline.handle.stream(**WHOLE)) == events
    own = list(pipeline.handle.stream())
    assert [event.data for event in own] == ["first", "1", "last", "1"]
    assert pipeline.store.stream(root, own[-1].id).ended == "done"


@pytest.mark.costly
@pytest.mark.parametrize(
    ("from_scratch", "text"),
    [(False, "first1 branch1 leaf1 twig1 last2"), (True, "first2 branch2 leaf2 twig2 last2")],
)
def test_a_requeued_parent(pipeline, from_scratch, text):
    pipeline.failures["last"] = 1
    root, seen = start_family(pipeline).task_id, read(pipeline)
    pipeline.store.requeue(root, from_scratch=from_scratch)
    pipeline.finish()

    assert shown(seen + read(pipeline, seen[-1].id), " ") == text


@on_every_engine
def test_a_child_that_starts_from_scratch_withdraws_its_descendants(pipeline):
    pipeline.failures["twig"] = 1
    root, seen = start_family(pipeline).task_id, read(pipeline)
    pipeline.store.requeue(seen[-1].task_id, from_scratch=True)
    pipeline.run()
    pipeline.store.requeue(root)
    pipeline.finish()
    events = seen + read(pipeline, seen[-1].id)

    assert shown(events, " ") == "first1 branch2 leaf2 twig2 last1"
    assert [event.task_id for event in events if event.data == "twig2"] == [seen[-1].task_id]


@on_every_engine
def test_a_rerun_shows_what_it_reuses(pipeline):
    start_family(pipeline)
    for step, text in (
        ("last", "first1 branch1 leaf1 twig1 last2"),
        ("last", "first1 branch1 leaf1 twig1 last3"),
        ("first", "first2 branch2 leaf2 twig2 last4"),
    ):
        pipeline.handle = pipeline.handle.rerun(step)
        pipeline.finish()
        assert shown(events := read(pipeline, "latest"), " ") == text
        assert [event.type for event in events] == ["chunk", "step_end"] * 5


def test_a_rerun_resets_the_inside_of_its_first_step(pipeline):
    def flow(context):
        context.step("outer", lambda: context.step("inner", lambda: emit(pipeline.effect("inner"))))

    pipeline.start(flow)
    pipeline.handle = pipeline.handle.rerun("outer")
    pipeline.finish()

    assert shown(read(pipeline)) == "inner2"


def test_cursors_survive_an_export_and_retention_leaves_a_gap(pipeline):
    task, events, store = start_family(pipeline), read(pipeline), pipeline.store
    with temporary_store(pipeline.world) as copy:
        copy.import_lines(store.export())
        assert events_of(copy, task.task_id, events[2].id, **WHOLE) == events[3:]

    for queue, left in (("leaves", ["gap", *["chunk", "step_end"] * 2]), (task.queue, ["gap"])):
        store.set_retention("transcripts", queue, 0)
        store.remove_expired()
        assert [event.type for event in read(pipeline, events[3].id)] == left


def test_a_reader_can_start_at_the_latest_reply(pipeline):
    def flow(context):
        for word in context.receive(str).split():
            context.step("say", emit, word)
        context.continue_as_new()

    pipeline.start(flow)
    for message, latest in (("a b", "ab"), ("c d", "cd"), ("", "cd"), ("", "cd"), ("e", "e")):
        pipeline.handle.send(message)
        pipeline.run()
        assert shown(read(pipeline, "latest")) == latest
    assert shown(read(pipeline)) == "abcde"


def test_a_stopped_step_ends_once_and_keeps_its_text(pipeline):
    async def reply():
        emit("half")
        await asyncio.to_thread(pipeline.handle.stop)
        await pipeline.hang("reply")

    async def flow(context):
        await asyncio.gather(context.options(stoppable=True).step("a reply", reply), return_exceptions=True)
        await context.sleep(10)

    pipeline.start(flow)
    pipeline.finish()

    assert [(event.type, event.name, event.data) for event in read(pipeline)] == [
        ("chunk", "a reply", "half"),
        ("step_end", "a reply", "stopped"),
    ]


@on_every_engine
def test_concurrent_writers_and_a_reader_that_reconnects_after_each_event(url):
    def write(node):
        lease = node.claim("q", "w")
        held, step = {"task_id": lease.task_id, "fencing_token": lease.fencing_token}, lease.task_id
        for number in range(10):
            part = {"step": step, "name": "say", "chunks": json.dumps([str(number), '"'])}
            node.append_streams([held | {"key": f"k{number}", "parts": [part]}])
        for _ in range(2):  # as after a lost response
            node.record_steps(**held, steps=[{"key": "k", "name": "say", "stream_end": {"step": step}}])
        node.submit(**held, output=None, idempotency_key=step)

    def follow(is_written):
        events, after = [], None
        while True:
            was_written = is_written()
            try:
                page = store.stream("root", after, **WHOLE)
            except Unavailable:  # D1 has no snapshots, so writers can outpace a read
                assert is_d1(url)
                assert not was_written
                continue
            if was_written and page.cursor == after:
                return events
            events += page.events[:1]
            after = page.events[0].id if page.events else page.cursor

    with ExitStack() as stack, ThreadPoolExecutor(4) as pool:
        store, *nodes = (stack.enter_context(tessera.open(url)) for _ in range(5))
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={}, task_id="root")
        store.split("root", store.claim("q", "w").fencing_token, [{"brief": {}}] * 4)
        writers = [pool.submit(write, node) for node in nodes]
        live, late = follow(lambda: all(each.done() for each in writers)), follow(lambda: True)
        assert [each.result() for each in writers] == [None] * 4

    assert shown(live) == shown(late) == "".join(f'{number}"' for number in range(10)) * 4
    assert ([event.type for event in live].count("step_end"), len(late)) == (4, 8)
