"""Sample data that uses every feature once, for testing copies and integrity checks."""

from __future__ import annotations

from typing import Any

import apsw

import tessera
from tessera import models
from tessera.testing import World
from tests.monitoring.alerts.rules import poll_once
from tests.support.raw_sql import open_sqlite


def build(store: tessera.Tessera, world: World) -> dict[str, Any]:
    """Fill a store, and return its live lease, an API key and an approval."""
    store.define_queue("q", lease_seconds=600, heartbeat_seconds=60, max_attempts=2, backoff_base_seconds=0)
    store.define_queue("other")
    poll_once(store, world.runtime())

    def claimed(task_id: str, **spec: Any) -> models.Lease:
        store.enqueue({"queue": "q", "kind": "k", "brief": {"of": task_id}, "task_id": task_id, **spec})
        lease = store.claim("q", "w")
        assert lease.task_id == task_id
        return lease

    done = claimed("done")
    store.heartbeat("done", done.fencing_token)
    store.submit("done", done.fencing_token, {"sum": 1.5}, "done-key")
    for attempt in range(2):
        lease = claimed("dead") if attempt == 0 else store.claim("q", "w")
        store.submit("dead", lease.fencing_token, None, f"dead-{attempt}", ok=False, error="no good")
    parent = claimed("parent")
    store.split("parent", parent.fencing_token, [{"brief": {}, "task_id": f"child-{n}"} for n in range(2)])
    child = store.claim("q", "w")
    store.submit(child.task_id, child.fencing_token, {}, "child-key")
    other = store.claim("q", "w")
    store.release(other.task_id, other.fencing_token, 3_000)
    for answered in (True, False):
        lease = claimed("parked") if answered else store.claim("q", "w")
        store.park("parked", lease.fencing_token, "which?")
        if answered:
            store.resume("parked", {"this": 1})
    store.enqueue(queue="q", kind="k", brief={}, task_id="dependent", depends_on=["parked", "done"])
    store.enqueue(queue="q", kind="k", brief={}, task_id="cancelled", delay_seconds=10)
    store.cancel("cancelled", "no need")
    held = claimed("held")
    store.register_job("held", held.fencing_token, "job", "model")
    store.heartbeat("held", held.fencing_token, progress="half", fraction=0.5, checkpoint={"page": 3})
    store.answer(store.ask("held", held.fencing_token, "why?").question_id, "because")
    store.append_transcript("held", held.fencing_token, 1, [{"kind": "message", "text": "Done."}])
    blobs = [store.put_step_blob("held", held.fencing_token, b'"a large output"')]
    steps = [{"key": "a", "name": "a", "output": 1}, {"key": "b", "name": "b", "blobs": blobs}]
    store.record_steps("held", held.fencing_token, steps)
    store.start_step("held", held.fencing_token, budget_usd=0.1, budget_tokens=2**53 - 1)
    store.send_message("held", {"text": "Hello"})
    store.note("a note", "held")
    store.set_instructions("q", "Read first.")
    claimed("lapsed")
    world.pass_seconds(100)
    store.heartbeat("held", held.fencing_token)
    world.pass_seconds(100)
    assert store.reap() == 1  # `lapsed` missed its heartbeats
    store.put_blob(b"a blob " * 200_000)
    store.put_blob(b"")
    first = store.put_object("nouns", "note", b"one")
    store.put_object("nouns", "note", b"two two", expected_version=first.version)
    store.put_object("traces", "log", b"a blob " * 200_000)
    record = store.put_record("facts", "one", {"n": 1})
    store.put_record("facts", "one", {"n": 2}, record.version)
    for number in range(3):
        store.publish_feed("news", {"n": number})
    assert {alert.about for alert in poll_once(store, world.runtime())} == {"question", "dead"}
    key = store.issue_key(name="kept", queues=["q"], scopes=["admin"])
    approval = store.issue_approval(effect_classes=["public"])
    return {"held": held, "key": key, "approval": approval}


def sql(path: str, text: str) -> None:
    """Run SQL directly on a store's file, bypassing Tessera."""
    connection = open_sqlite(path)
    connection.config(apsw.SQLITE_DBCONFIG_DEFENSIVE, 0)
    connection.execute(text).fetchall()
    connection.close()


def contents(path: str) -> dict[str, list[tuple[Any, ...]]]:
    """Return every row of every table."""
    connection = open_sqlite(path)
    tables = [name for (name,) in connection.execute("select name from sqlite_schema where type = 'table'")]
    with connection:
        rows = {table: sorted(connection.execute(f"select * from {table}"), key=repr) for table in tables}
    connection.close()
    return rows
