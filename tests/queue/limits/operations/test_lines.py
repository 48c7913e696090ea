"""A limit's free slot is not held for a suspended task that is paused or delayed, on every engine."""

from concurrent.futures import ThreadPoolExecutor

import pytest

import tessera
from tessera.testing import World
from tests.system.cloudflare.databases import Databases

pytestmark = pytest.mark.costly

BULK = ["bulk1", "bulk2", "bulk3"]
# How to stop the tasks in `BULK`, and how to let them continue.
PAUSES = {
    "queue": (lambda store: store.pause_queue("bulk"), lambda store: store.resume_queue("bulk")),
    "setting": (
        lambda store: store.define_queue("bulk", paused=True),
        lambda store: store.define_queue("bulk", paused=False),
    ),
    "starts": (lambda store: store.pause_starts("bulk", 600), lambda store: store.pause_starts("bulk", 0)),
    "kind": (
        lambda store: store.pause_starts("bulk", 600, kind="slow"),
        lambda store: store.pause_starts("bulk", 0, kind="slow"),
    ),
    "resource": (
        lambda store: store.pause_starts("bulk", 600, resource="api"),
        lambda store: store.pause_starts("bulk", 0, resource="api"),
    ),
}


class Line:
    """The task `holder` runs the only step that the limit allows."""

    def __init__(self, store, world):
        self.store = store
        self.world = world
        self.tokens = {}
        store.define_shared_limit("llm", at_once=1)
        for queue in ("bulk", "web", "other"):
            store.define_queue(queue, heartbeat_seconds=600, lease_seconds=3_600, backoff_base_seconds=60)
        store.enqueue(queue="other", kind="k", brief={}, task_id="holder")
        assert self.run("other") == ("holder", True)

    def add(self, queue, kind, task_ids, **fields):
        for task_id in task_ids:
            self.store.enqueue(queue=queue, kind=kind, brief={}, task_id=task_id, **fields)
            assert self.run(queue) == (task_id, False)
            self.world.pass_seconds(0.001)

    def fill(self, last_queue="web"):
        """Suspend the tasks in `BULK`, and then `last`, which checks again only after 30 seconds."""
        self.add("bulk", "slow", BULK, uses=["api"], priority=1)
        self.add(last_queue, "quick", ["last"])

    def run(self, queue):
        """Claim a task, and start its step or suspend it. Return its id and whether it started, or None."""
        lease = self.store.claim(queue, "w")
        if lease is None:
            return None
        task = lease.task_id, lease.fencing_token
        self.tokens[lease.task_id] = lease.fencing_token
        may_start = self.store.start_step(*task, uses=["llm"], permit=lease.task_id, join_line=True).may_start
        if not may_start:
            self.store.update_waits(*task, suspend=True, await_limit=True)
        return lease.task_id, may_start

    def end_step(self, task_id):
        self.store.record_costs(task_id, self.tokens[task_id], [{"key": "step", "permit": task_id}])


@pytest.fixture
def d1_url():
    with Databases() as databases:
        yield databases.urls[0]


@pytest.fixture(params=["sqlite", "postgres", "d1"])
def url(request, tmp_path):
    fixture = {"postgres": "dsn", "d1": "d1_url"}.get(request.param)
    return request.getfixturevalue(fixture) if fixture else tmp_path / "store.db"


@pytest.fixture
def line(url):
    world = World()
    with tessera.open(url, runtime=world.runtime()) as store:
        yield Line(store, world)
        assert store.verify().findings == []


@pytest.mark.parametrize("is_called_first", [False, True])
@pytest.mark.parametrize("pause", PAUSES)
def test_paused_tasks_are_passed_and_continue_after_the_pause(line, pause, is_called_first):
    stop, resume = PAUSES[pause]
    queue = "bulk" if pause in ("kind", "resource") else "web"
    line.fill(queue)
    if is_called_first:
        line.end_step("holder")
        stop(line.store)
    else:
        stop(line.store)
        while line.run(queue):
            pass
        line.end_step("holder")
    assert line.run(queue) == ("last", True)

    line.end_step("last")
    resume(line.store)
    for task_id in BULK:
        assert (task_id, True) in list(iter(lambda: line.run("bulk"), None))
        line.end_step(task_id)


def test_a_shared_resource_may_be_paused_by_a_worker_of_another_queue(line):
    line.store.define_shared_limit("api", at_once=10)
    line.fill()
    line.store.enqueue(queue="other", kind="k", brief={}, task_id="limited", uses=["api"])
    token = line.store.claim("other", "w").fencing_token
    line.end_step("holder")
    line.store.release("limited", token, pause_seconds=600)

    assert line.run("web") == ("last", True)


def test_a_task_that_waits_for_a_retry_is_passed(line):
    line.store.enqueue(queue="bulk", kind="k", brief={}, task_id="failing")
    token = line.store.claim("bulk", "w").fencing_token
    line.store.start_step("failing", token, uses=["llm"], permit="failing", join_line=True)
    line.add("web", "k", ["last"])
    line.store.release("failing", token, delay_seconds=600)
    line.end_step("holder")

    assert line.run("web") == ("last", True)


@pytest.mark.parametrize("url", ["postgres"], indirect=True)
@pytest.mark.parametrize("pause", PAUSES)
def test_a_pause_may_race_with_the_end_of_a_step(line, url, pause):
    line.fill()
    with tessera.open(url, runtime=line.world.runtime()) as other, ThreadPoolExecutor() as threads:
        paused = threads.submit(PAUSES[pause][0], other)
        line.end_step("holder")
        paused.result()

    assert line.run("web") == ("last", True)
