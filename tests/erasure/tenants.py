"""A tenant that puts its marker in every kind of field, and a search for markers in every table."""

from __future__ import annotations

from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from tessera import Tessera, opening
from tessera.changes.change import Work
from tessera.changes.events import Submitted
from tessera.storage.transfer_tables import tables
from tessera.testing import World
from tests.monitoring.alerts.rules import poll_once
from tests.support import raw_sql


@dataclass
class Tenant:
    """Ids and the label `tenant` hold `name`, because they remain. Everything else holds `marker`."""

    store: Tessera
    world: World
    name: str
    marker: str

    def fill(self):
        """Store a tenant's data, and leave all its tasks finished."""
        poll_once(self.store, self.world.runtime())
        self._conversation()
        self._failure()
        self._cancellation()
        self._change()
        self._stored_data()
        return self

    def erase(self):
        """Erase the tenant, as the guide shows."""
        self.store.erase_records("facts", prefix=f"{self.name}:", purge=False)
        self.store.erase_records("tessera.reflexes", prefix=f"{self.name}:", purge=False)
        self.store.erase_objects("cases", prefix=f"{self.name}:", purge=False)
        self.store.erase_blob(self.blob, purge=False)
        return self.store.erase_tasks(labels={"tenant": self.name})

    def _enqueue(self, labels=(), **fields):
        spec = dict(queue="q", kind="k", brief={"text": self.marker}, **fields)
        return self.store.enqueue({**spec, "labels": {"tenant": self.name, **dict(labels)}})

    def _claim(self):
        lease = self.store.claim("q", "w")
        return lease.task_id, lease.fencing_token

    def _submit(self, held, error=None):
        return self.store.submit(*held, self.marker, f"{self.marker}-{held[0]}", not error, error)

    def _conversation(self):
        store = self.store
        marker = self.marker
        task_id = self._enqueue(title=marker, unique_key=marker, unique_seconds=60, budget_usd=5)
        store.edit_tasks([task_id], brief={"edited": marker})
        held = self._claim()
        store.heartbeat(*held, progress=marker, checkpoint=[marker])
        store.register_job(*held, f"{self.name}-job", "model")
        store.update_job(f"{self.name}-job", "completed", {marker: 7}, 0.25)
        store.note(marker, task_id)
        question = store.ask(*held, marker, answer_schema={"const": marker})
        poll_once(store, self.world.runtime())
        store.answer(question.question_id, marker)
        store.send_message(task_id, marker, mailbox=marker, key=marker)
        store.append_transcript(*held, 1, [{"kind": "prompt", "text": marker, "label": marker}])
        parts = [{"step": marker, "name": marker, "chunks": f'["{marker}"]'}]
        store.append_streams([{"task_id": task_id, "fencing_token": held[1], "key": marker, "parts": parts}])
        self._steps(held)
        store.park(*held, marker, input_schema={"const": marker})
        store.resume(task_id, marker)
        self.receipt = self._submit(self._claim())
        store.rerun(task_id, marker)
        self._submit(self._claim())

    def _steps(self, held):
        store = self.store
        marker = self.marker
        store.put_step_blob(*held, f"unused {marker}".encode())
        blob = store.put_step_blob(*held, f'"{marker * 1_000}"'.encode())
        step = dict.fromkeys(("key", "name", "output", "error"), marker)
        steps = [
            {"key": "format", "name": "format", "kind": "internal"},
            {"key": "large", "name": "large", "blobs": [blob]},
            {**step, "detail": {"text": marker}, "input": f'"{marker}"'},
        ]
        store.record_steps(*held, steps)

    def _change(self):
        self._enqueue()
        task_id, token = self._claim()
        self.store.heartbeat(task_id, token, checkpoint=[self.marker])
        submitted = Submitted(Work(self.marker, "abcd"), lands=False)
        self.store.advance_code_change(task_id, submitted, token, {"answer": self.marker})

    def _failure(self):
        store = self.store
        marker = self.marker
        parent = self._enqueue(labels={"user": marker})
        child = {"task_id": f"{self.name}-child", "kind": "k", "brief": {"page": marker}, "group": marker}
        held = self._claim()
        self._steps(held)
        store.update_waits(*held, children=[child])
        self._submit(self._claim(), f"cannot read {marker}")
        self._submit(held, f"a page of {marker} failed")
        poll_once(store, self.world.runtime())
        store.requeue(parent)
        while lease := store.claim("q", "w"):
            self._submit((lease.task_id, lease.fencing_token), f"{marker} failed again")
        self._enqueue(depends_on=[self.receipt.task_id])
        self._submit(self._claim())

    def _cancellation(self):
        store = self.store
        marker = self.marker
        task_id = self._enqueue()
        held = self._claim()
        self._steps(held)
        waits = dict(questions=[{"key": marker, "text": marker}], mailboxes=[{"name": marker, "after": 0}])
        store.update_waits(*held, **waits, suspend=True, needs_cleanup=True)
        poll_once(store, self.world.runtime())
        store.cancel(task_id, marker)
        self._submit(self._claim())  # the clean-up task

    def use_resources(self):
        """Run a task whose resources have the marker."""
        self._enqueue(uses=[f"account:{self.marker}"], alone=[f"path:{self.marker}/a"])
        held = self._claim()
        self.store.cancel(self._enqueue(sender=self.marker, recipient=self.marker), "not needed")
        self.store.start_step(*held, uses=[f"provider:{self.marker}"], permit=self.name)
        self._submit(held)

    def _stored_data(self):
        store = self.store
        marker = self.marker
        key = f"{self.name}:{marker}"
        for version in (None, 1):
            store.put_record("facts", key, {"text": f"{marker} {version}"}, version)
            content = f"# {marker}\n{version}".encode()
            store.put_object("cases", key, content, expected_version=version, content_type="text/markdown")
        store.put_record("tessera.reflexes", key, {"trigger": f"greet {marker}", "step": {"say": marker}})
        self.blob = store.put_blob(marker.encode() * 2_000)


def rows_with(url, world, marker):
    """Return the rows that contain `marker`, by table. The schema supplies the tables, so none is missed."""
    if url.startswith("postgresql://"):
        with closing(raw_sql.connect(url)) as database:
            names = database.execute("select tablename from pg_tables where schemaname = current_schema")
            rows = {name: database.execute(f"select * from {name}") for (name,) in names}
    elif Path(url).exists():
        with closing(raw_sql.connect(url)) as file:
            names = [name for (name,) in file.execute("select name from sqlite_schema where type = 'table'")]
            rows = {name: list(file.execute(f"select * from {name}")) for name in names}
    else:
        with closing(opening._source(url, world.runtime())) as source:
            rows = {table.name: list(source.rows(table)) for table in tables()}
    found = {name: sorted(repr(row) for row in each if marker in repr(row)) for name, each in rows.items()}
    return {name: each for name, each in found.items() if each}
