"""Senders and recipients in workers, commands, MCP tools and the inbox."""

import json
import sys
from subprocess import check_output

import psycopg
import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.core.models import decode
from tessera.models import TaskBatch
from tessera.queue.inbox.entries import StoreSnapshot, entry
from tessera.team.supervisor.idle import Drain
from tessera.worker import Worker

pytestmark = pytest.mark.costly

TASK = {"queue": "q", "kind": "k", "brief": {}}


@pytest.fixture
def live(url):
    """A store on the real clock, with the queue `q`."""
    with tessera.open(url) as store:
        store.define_queue("q")
        yield store


def test_draining_does_not_wait_for_a_recipient(live, world):
    live.define_queue("q.landing")
    live.enqueue(TASK, recipient="codex", depends_on=[live.enqueue(TASK, recipient="codex")])
    own = live.enqueue(TASK, delay_seconds=0.2)
    workers = Drain(live, ["q"], world.runtime())
    assert not workers.is_empty()

    worker = Worker("q", live)
    worker.handles("k")(lambda lease, context: None)
    worker.run(drain=True)

    assert live.task(own).state == "done"
    assert workers.is_empty()


def test_the_command_claims_as_a_recipient(url, live):
    task_id = live.enqueue(TASK, recipient="codex")
    output = check_output(
        [sys.executable, "-m", "tessera", "claim", "q", "--as", "codex", "--json", "--store", url]
    )
    assert json.loads(output)["task_id"] == task_id


@pytest.mark.parametrize("url", ["postgres"], indirect=True)
def test_the_inbox_stores_addresses(url, live):
    tasks = [{**TASK, "sender": "lead", "recipient": "codex"}]
    batch = decode(json.dumps({"tasks": tasks}).encode(), TaskBatch)
    addressed = entry(StoreSnapshot(), live.door.runtime, OWNER, batch.tasks[0])
    with psycopg.connect(url) as application:
        insert = "insert into inbox (task_id, payload, created_at) values ('t', %s, 0)"
        application.execute(insert, (addressed.payload,))

    assert live.claim("q", "w", addresses=["codex"], wait_seconds=30).task_id == "t"
    assert live.count_tasks() == len(live.sent_tasks("lead").tasks) == 1
