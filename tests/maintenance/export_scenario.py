"""A store that uses every column that an export carries, and a comparison of stores by their tables."""

from __future__ import annotations

from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tessera import Tessera
from tessera.changes.assignments import Assignment, Merge, with_assignment
from tessera.changes.change import Ending, Work
from tessera.changes.events import SentBack, Stopped, Submitted
from tessera.core.limits import CHUNK_BYTES_MAX
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.models import Lease, Receipt
from tessera.storage.tables.declarations import TABLES, Exported
from tessera.testing import World
from tests.support import raw_sql
from tests.support.task_samples import sample_facts

DAY = 86_400
TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

CARRIED = tuple(table.name for table in TABLES if isinstance(table.export, Exported))

_COUNTED = {"uncounted", "counted_queue", "counted_usd", "counted_tokens"}  # a copy counts its jobs again
_LOCAL = {"revision", "result", "job", "note", "question", "edit"}  # row numbers, which differ between stores
_NAMES = {
    "serial": "select serial, task_id from tasks",
    "queue": "select queue, name from queues",
    "lane": "select lane, name || '/' || kind || '/' || effect from lanes join queues using (queue)",
    "feed": "select feed, name from feeds",
    "bucket": "select bucket, name from buckets",
    "upload": "select upload, sha256 from blobs where upload is not null"
    " union select upload, sha256 from step_blobs where upload is not null",
    "noun": "select noun, place || '/' || key from nouns",
    "leaf": "select leaf, hex(task) || '/' || fencing_token || '/' || state from removed_tasks",
}
_NAMED_LIKE = dict.fromkeys(
    ("parent", "requeued_from", "dependency", "dependent", "origin", "child"), "serial"
)
_QUERIES = {
    "limit_states": "select queue, resource, kind, paused_until, reason from limit_states where reason > ''",
    "queues": "select * from queues where workspace_id is null",
    "blobs": "select sha256, size, upload, stands_alone from blobs",  # no operation shows `created_at`
    # A successor shares the chunks of its step blobs. In a copy, each task has its own.
    "chunks": "select * from chunks where upload in (select upload from blobs)"
    " or upload in (select min(upload) from step_blobs group by sha256)",
}


def tables_of(path: Path) -> dict[str, list[dict[str, Any]]]:
    """Read the carried tables of a SQLite store, with names in place of row numbers."""
    with closing(raw_sql.connect(str(path))) as connection:
        names = {column: dict(connection.execute(query)) for column, query in _NAMES.items()}
        found = {}
        for table in CARRIED:
            rows = [
                {
                    column: names.get(_NAMED_LIKE.get(column, column), {}).get(value, value)
                    for column, value in row.items()
                    if column not in _LOCAL and column not in _COUNTED
                }
                for row in raw_sql.dicts(connection, _QUERIES.get(table, f"select * from {table}"))
            ]
            found[table] = rows if table == "tasks" else sorted(rows, key=repr)  # the order of tasks matters
        return found


@dataclass
class Scenario:
    """A builder that fills a store. It leaves no task leased, so that a copy can be equal in every row."""

    store: Tessera
    world: World
    receipts: list[Receipt] = field(default_factory=list)
    ids: dict[str, str] = field(default_factory=dict)

    def fill(self) -> Scenario:
        """Run every part, as a caller with a key."""
        key = self.store.issue_key(scopes=["admin", "store"], effect_classes=["read"])
        self.store = self.store.as_key(key.key)
        for name in ("removed", "emptied", "work", "flow", "idle"):
            self.store.define_queue(name, max_attempts=1, backoff_base_seconds=0)
        for part in (
            self._retention,
            self._waits,
            self._chat,
            self._tasks,
            self._lineage,
            self._change,
            self._settings,
            self._files,
        ):
            part()
        return self

    def lease(self, task_id: str, queue: str, **spec: Any) -> Lease:
        """Enqueue a task of its own kind, and claim it."""
        self.store.enqueue({"queue": queue, "kind": task_id, "brief": {}, "task_id": task_id, **spec})
        return self.claim(queue, task_id)

    def claim(self, queue: str, kind: str) -> Lease:
        """Claim the next task of a kind, a second later."""
        self.world.pass_seconds(1)
        lease = self.store.claim(queue, "worker", kinds=[kind])
        assert lease is not None
        return lease

    def submit(self, lease: Lease, key: str | None = None, *, error: str | None = None) -> None:
        """Submit a result and keep its receipt."""
        key = key or f"{lease.task_id}:{lease.fencing_token}"
        output = {"of": lease.kind}
        self.receipts.append(
            self.store.submit(lease.task_id, lease.fencing_token, output, key, not error, error)
        )

    def _change(self) -> None:
        """Leave a picked attempt with the merge worker in its second round, and stop another change."""
        store = self.store
        submitted = Submitted(Work("b", "abcd"), lands=True)

        def landing() -> int:
            return store.claim(
                "work", "merger", addresses=[DEFAULT_LANDER], only_addressed=["work"]
            ).fencing_token

        brief = with_assignment({}, Assignment(merge=Merge("main", attempts=("change",))))
        token = self.lease("change", "work", brief=brief, alone=["path:change"]).fencing_token
        store.heartbeat("change", token, checkpoint={"session": "s"})
        store.advance_code_change("change", submitted, token, {"answer": "a"})
        token = store.heartbeat("change", landing(), checkpoint={"review": "r"}).fencing_token
        store.advance_code_change("change", SentBack("the check fails"), token)
        store.park("change", self.claim("work", "change").fencing_token, "Which fix?")
        store.resume("change", "the first")
        store.advance_code_change("change", submitted, self.claim("work", "change").fencing_token, {})
        token = landing()
        store.pick_attempt("change", token)
        store.release("change", token)
        token = self.lease("stopped", "work").fencing_token
        store.advance_code_change("stopped", Stopped(Ending.WITHDRAWN, "its issue was closed"), token)

    def _retention(self) -> None:
        store = self.store
        store.define_queue("removed", max_attempts=2)
        labelled = self.lease("labelled", "removed", labels={"a": "b"})
        lease = self.lease("gone", "removed")
        for held in (labelled, lease):
            for number, cost in enumerate((0.25, None)):
                store.register_job(held.task_id, held.fencing_token, f"{held.task_id}-{number}", "model")
                store.update_job(f"{held.task_id}-{number}", "completed", cost_usd=cost)
        self.submit(labelled)
        self.submit(lease, "first-try", error="flaky")
        self.submit(self.claim("removed", "gone"))
        self.submit(
            self.lease("buried", "removed", brief={"goal": "rotate the signing keys"}, labels={"a": "b"}),
            error="no",
        )
        self.submit(self.claim("removed", "buried"), error="permission denied")
        store.cancel(store.requeue("buried"), "not needed")
        self.ids["generated"] = store.enqueue(queue="removed", kind="k", brief={})
        store.cancel(self.ids["generated"], "not needed")
        self.submit(self.lease("hollow", "emptied"), "hollow-key")
        self.lease("orphan", "emptied", depends_on=["gone"])  # a queue that keeps its tasks
        store.cancel_tasks(["orphan"], "lost")
        for version in range(4):
            store.put_record("facts", "trimmed", {"n": version}, version or None)
            store.put_object("kits", "trimmed", b"draft %d" % version, expected_version=version or None)
            store.publish_feed("trimmed", version)
        self.world.pass_seconds(2 * DAY)
        for what, name in (
            ("tasks", "removed"),
            ("tasks", "work"),
            ("outputs", "emptied"),
            ("records", "facts"),
            ("objects", "kits"),
            ("items", "trimmed"),
        ):
            store.set_retention(what, name, 1)
        store.remove_expired()
        self.submit(self.lease("newest", "emptied"))
        store.put_record("facts", "trimmed", {"n": 4}, 4)
        store.put_record("facts", "erased", 1)
        store.erase_records("facts", "erased", purge=False)
        store.put_record("facts", "whole", {"text": "naïve 🙂\u2028", "small": 1e-7, "large": 1e21})
        store.put_record(
            "tessera.reflexes", "rotate", {"trigger": "rotate the keys", "step": {"run": "make"}}
        )

    def _tasks(self) -> None:
        store = self.store
        spec = dict(
            title="A title",
            traceparent=TRACE,
            layout="[{}]",
            uses=["api"],
            alone=["path:src/a"],
            **sample_facts(),
        )
        lease = self.lease(
            "rich", "work", **spec, unique_key="once", unique_seconds=0.000_249, labels={"a": "b"}
        )
        store.heartbeat("rich", lease.fencing_token, progress="half", fraction=0.5, checkpoint={"page": 3})
        store.register_job("rich", lease.fencing_token, "job", "model")
        store.update_job("job", "completed", {"tokens": 7}, 0.1)
        store.note("Mind the gap.", "rich", worker="worker")
        asked = store.ask(
            "rich", lease.fencing_token, "Run it?", purpose="permission", subject={"what": "make"}
        )
        store.answer(asked.question_id, None, withdraw=True)
        store.note("No longer.", "rich", kind="revocation", subject=asked.question_id)
        for answer in ("yes", None):
            question = store.ask("rich", lease.fencing_token, "Go on?", answer_schema={})
            store.answer(question.question_id, answer, worker="operator")
        store.park("rich", lease.fencing_token, "Which?")
        store.resume("rich", 7)
        self.submit(self.claim("work", "rich"), "rich-key")
        self.world.pass_seconds(1)
        store.enqueue(queue="work", kind="k", brief={}, task_id="heir", unique_key="once", unique_seconds=9)
        lease = self.lease("parked", "work")
        store.park("parked", lease.fencing_token, "How many?", DAY, input_schema={"type": "integer"})
        store.edit_tasks(["parked"], priority=2)
        self.submit(self.lease("dismissed", "work"), error="a bug")
        store.dismiss_tasks(["dismissed"])
        times = dict(priority=1, delay_seconds=DAY, cancel_after_seconds=2 * DAY)
        store.enqueue({"queue": "idle", "kind": "k", "brief": {"n": 1}, "task_id": "edited", **times})
        self.ids["edit"] = store.edit_tasks(["edited"], brief={"n": 2}, priority=3, queue="work").change_id
        store.note("Read first.", queue="work")

    def _lineage(self) -> None:
        store = self.store
        lease = self.lease("parent", "flow")
        store.split(
            "parent", lease.fencing_token, [{"task_id": kind, "kind": kind, "brief": {}} for kind in "ab"]
        )
        self.submit(self.claim("flow", "a"))
        self.submit(self.claim("flow", "b"), error="a bug")
        self.submit(self.claim("flow", "parent"), error="a child failed")
        self.ids["parent"] = store.requeue("parent")

        for kind in ("left", "right", "third"):
            store.enqueue(queue="flow", kind=kind, brief={}, task_id=kind)
        store.enqueue(
            queue="flow", kind="sum", brief={}, task_id="sum", depends_on=["left", "right", "third"]
        )
        for kind in ("left", "right"):
            self.submit(self.claim("flow", kind), error="a bug")
            self.ids[kind] = store.requeue(kind)
        self.submit(self.claim("flow", "left"))
        self.submit(self.claim("flow", "third"))

        lease = self.lease("asker", "flow")
        output = {"kind": "exit", "text": "ü", "label": "check", "exit_code": 2, "omitted_bytes": 9}
        store.append_transcript("asker", lease.fencing_token, 1, [{"kind": "prompt", "text": ""}, output])
        self._steps(lease, 1 << 20)
        store.split("asker", lease.fencing_token, [{"task_id": "c", "kind": "c", "brief": {}}])
        child = self.claim("flow", "c")
        self._steps(child, 9)
        self.submit(child, error="a bug")
        store.park("asker", self.claim("flow", "asker").fencing_token, "Retry c?")
        self.ids["c"] = store.requeue("c")

    def _steps(self, lease: Lease, size: int) -> None:
        held = lease.task_id, lease.fencing_token
        blobs = [self.store.put_step_blob(*held, data) for data in (b'"' + b"x" * size, b"", b'"')]
        output = {"z": 1.0, "a": [2**80, "\0\ufdd0ü"]}
        usage = dict(model="m", input_tokens=7, output_tokens=3, cost_usd=0.1, duration_seconds=0.25)
        steps = [
            {"key": "b", "name": "ask", "output": output, "detail": {"y": 1, "x": 2}, **usage},
            {"key": "a", "name": "large", "blobs": blobs},
            {"key": "c", "name": "again", "blobs": blobs[1:], "kind": "internal", "error": "failed"},
        ]
        self.store.record_steps(*held, steps)

    def _waits(self) -> None:
        held = "suspended", self.lease("suspended", "work").fencing_token
        child = {"task_id": "member", "kind": "member", "brief": {}, "group": "g"}
        questions = [{"key": key, "text": "Go?", "expires_in": 1_000 * DAY} for key in "xy"]
        self.store.update_waits(*held, children=[child], questions=questions)
        self.submit(self.claim("work", "member"))
        self.store.update_waits(*held, questions=questions[1:], suspend=True, needs_cleanup=True)

    def _chat(self) -> None:
        store = self.store
        store.enqueue("work", {}, task_id="addressed", sender="lead", recipient="codex")
        store.define_budget("tenant", usd=5, tokens=90)
        lease = self.lease("chat", "work", budget_usd=0.5, budget_tokens=9, labels={"tenant": "ü"})
        held = "chat", lease.fencing_token
        parts = [{"step": "s", "name": "say", "chunks": chunks} for chunks in ('["a"]', None, '["ü", 1.0]')]
        store.append_streams([{"task_id": "chat", "fencing_token": held[1], "key": "k", "parts": parts}])
        for value in ("\0\ufdd0ü", {"a": None}):
            store.send_message("chat", value)
        step = {"key": "a", "name": "a", "input": '{"text": "ü"}', "cost_usd": 0.75, "input_tokens": 3}
        store.record_steps(*held, [step, {"key": "unpriced", "name": "b", "input_tokens": 2}])
        store.start_step(*held)
        store.check_budget("queue", store.task(held[0]).queue, period="day")
        store.update_waits(*held, mailboxes=[{"name": "default", "after": 1}])
        store.release(*held, 1_000 * 60)

    def _settings(self) -> None:
        store = self.store
        store.define_queue("idle", weight=3, lease_seconds=99, paused=True, max_crashes=2, turns_by="tenant")
        store.define_queue("work", lease_seconds=600)  # the default, chosen explicitly
        store.set_instructions("work", "Be brief.")
        store.set_instructions("work", "Test first.", kind="k")
        store.define_limit("work", at_once=9, per_minute=99)
        store.define_limit("work", kind="k", at_once=2)
        store.define_limit("work", resource="api*", at_once=1)
        store.define_shared_limit("provider:*", at_once=4, per_minute=120, tokens_per_minute=9_000)
        store.pause_starts("work", DAY, resource="api", reason="rate limited")
        store.pause_starts("work", DAY, kind="k", reason="maintenance")
        task = {"queue": "idle", "kind": "news", "brief": {}}
        store.define_schedule("news", task=task, cron="0 3 * * *", timezone="Europe/Berlin", overlap="skip")
        store.define_schedule("tick", task=task, every_seconds=60, paused=True)
        store.run_schedule("news")

    def _files(self) -> None:
        store = self.store
        store.define_bucket("docs", "Manuals")
        store.define_bucket("empty")
        store.define_bucket("kits", "A built-in bucket with another description")
        for version, data in enumerate((b"# Draft", b"", b"# Lighthouse\nHow to polish the lens.")):
            self.world.pass_seconds(1)
            store.put_object(
                "docs", "guide", data, expected_version=version or None, content_type="text/markdown"
            )
            store.publish_feed("news", {"version": version} if version else None)
        store.put_object("kits", "trimmed", b"# Draft", expected_version=4)
        store.publish_feed("trimmed", "naïve " * 3_000)
        store.put_blob(b"# Draft")
        store.put_blob(b"\xff" * (CHUNK_BYTES_MAX + 1))
