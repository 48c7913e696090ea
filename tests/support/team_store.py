"""Put a team's tasks into a store as its agents and its merge worker would, without a repository."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from tessera.changes import acceptance
from tessera.changes.change import Ending, Work
from tessera.changes.events import Accepted, AnyEvent, Merged, SentBack, Stopped, Submitted
from tessera.changes.reviews import diffs, questions
from tessera.changes.reviews.verdicts import (
    CHECKPOINT_KEY,
    Approved,
    AwaitsPerson,
    Comment,
    Person,
    Review,
    Verdict,
)
from tessera.changes.stored import Advance, Awaited, Landed, Record
from tessera.changes.work import work_in
from tessera.core.needs import ANSWER_SCHEMA
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.landing.lifecycle import pull_request_state
from tessera.library import Tessera

AGENTS = (("claude", "claude-sonnet-4-5"), ("codex", "gpt-5-codex"), ("claude", "claude-opus-4-5"))
ANSWER = "An empty file no longer raises IndexError: parse() returns an empty table. I added a test for it."
DIFF = """\
diff --git a/src/parser.py b/src/parser.py
index 3f9c2a6..5d1c0e7 100644
--- a/src/parser.py
+++ b/src/parser.py
@@ -10,4 +10,6 @@ def parse(text):
     lines = text.splitlines()
-    header = lines[0]
+    if not lines:
+        return Table([], [])
+    header = lines[0].strip()
     columns = header.split(",")
     rows = [line.split(",") for line in lines[1:]]
diff --git a/tests/test_empty.py b/tests/test_empty.py
new file mode 100644
index 0000000..0b7f92c
--- /dev/null
+++ b/tests/test_empty.py
@@ -0,0 +1,2 @@
+def test_an_empty_file_has_no_rows():
+    assert parse("").rows == []
"""
LANDED = (
    "Fix the parser for empty files",
    "Add the invoice model",
    "Pin the CI images",
    "Remove the v1 export",
    "Cache exchange rates",
    "Log slow queries",
    "Validate VAT numbers",
    "Add a health endpoint",
)
QUEUED = ("Translate the emails", "Add dark mode to the dashboard", "Export reports as CSV")
LANDER = "landing@build-host:/srv/billing"
SAMPLE_TASKS = 24
SAMPLE_SECONDS = 2_780
_APPROVAL = Verdict("approve", "The fix is correct.", (Comment("src/parser.py", 11, "Covered by the test."),))


class SampleTeam:
    """Takes tasks through their stages. Each task must leave the ready state before the next is added."""

    def __init__(self, store: Tessera, queue: str) -> None:
        self.store = store
        self.queue = queue
        self.count = 0
        self._tokens: dict[str, int] = {}
        store.define_queue(
            queue, max_attempts=1, lease_seconds=3_600, heartbeat_seconds=600, coding_agents=True
        )

    def add(self, text: str, after: Sequence[str] = ()) -> str:
        """Enqueue a task with the id `QUEUE-NUMBER`."""
        self.count += 1
        task_id = f"{self.queue}-{self.count}"
        brief = {"do": text}
        return self.store.enqueue(
            queue=self.queue, kind="code", brief=brief, task_id=task_id, depends_on=after
        )

    def start(self, task_id: str, progress: str = "working", fraction: float | None = None) -> str:
        """Let an agent claim a task, report progress and spend money."""
        (program, model), store = AGENTS[self.count % len(AGENTS)], self.store
        token = self._claim(task_id, f"{program}-1@build-host:/srv/billing")
        saved = {"program": program, "model": model}
        store.heartbeat(task_id, token, progress=progress, fraction=fraction, checkpoint=saved)
        job_id = f"job-{task_id}-{token}"
        store.register_job(task_id, token, job_id, model)
        cost = round(0.18 + self.count * 0.37 % 1.4, 2)
        store.update_job(job_id, "completed", {"input_tokens": 31_250}, cost_usd=cost)
        return task_id

    def ask(self, task_id: str, question: str, schema: dict[str, Any] | None = None, **meaning: Any) -> str:
        """Park a leased task with a question."""
        self.store.park(task_id, self._tokens[task_id], question, input_schema=schema, **meaning)
        return task_id

    def fail(self, task_id: str, error: str) -> str:
        """Fail a leased task for good."""
        self.store.submit(task_id, self._tokens[task_id], None, task_id, ok=False, error=error)
        return task_id

    def block(self, task_id: str, failed_id: str) -> str:
        """Park a task whose dependency has failed."""
        self._claim(task_id, "claude-1@build-host:/srv/billing")
        return self.ask(
            task_id,
            "This task needs a task that failed.",
            ANSWER_SCHEMA,
            purpose="dependency",
            subject={"task": failed_id},
        )

    def hand_on(self, task_id: str, diff: str = DIFF) -> str:
        """Submit an agent's work, which then waits for the merge worker."""
        entries = [
            {"kind": "message", "text": "I will reproduce the failure first."},
            {"kind": "command", "text": "pytest -q tests/test_empty.py"},
            {"kind": "output", "text": "1 passed in 0.04s"},
            {"kind": "message", "text": ANSWER},
        ]
        self.store.append_transcript(task_id, self._tokens[task_id], 1, entries)
        work = Work(f"tessera/{task_id}/1", _commit(task_id), _commit("main"))
        output = {"answer": ANSWER, **msgspec.to_builtins(work), "diff": diff}
        return self.report(task_id, Submitted(work, lands=True), output)

    def finish(self, task_id: str, progress: str | None = None, diff: str = DIFF, **saved: Any) -> str:
        """Submit an agent's work, and let the merge worker claim the task and save a checkpoint."""
        token = self.take(self.hand_on(task_id, diff))
        self.store.heartbeat(task_id, token, progress=progress, checkpoint=msgspec.to_builtins(saved))
        return task_id

    def take(self, task_id: str) -> int:
        """Let the merge worker claim a task, and return the lease's token."""
        return self._claim(task_id, LANDER, addresses=[DEFAULT_LANDER], only_addressed=[self.queue])

    def report(self, task_id: str, event: AnyEvent, output: Any = None) -> str:
        """End a task's lease with an event."""
        self.store.advance_code_change(task_id, event, fencing_token=self._tokens[task_id], output=output)
        return task_id

    def answer_only(self, task_id: str, answer: str = "Nothing needs to change.") -> None:
        """Submit an agent's answer, which needs neither a landing nor an acceptance."""
        self.report(task_id, Submitted(None, lands=False), {"answer": answer, "branch": None})

    def land(self, task_id: str, diff: str = DIFF) -> None:
        """Submit an agent's work, and land it after a review and a check."""
        review = self.review(task_id, verdict=_APPROVAL, phase=Approved(("codex, reviewer agent",)))
        self.finish(task_id, None, diff, review=review, advance=Advance("a", "b", "b", "make test"))
        self.report(task_id, Merged(Landed(_commit(f"{task_id} in main"), "main", f"tessera/{task_id}/1")))

    def change_nothing(self, task_id: str) -> None:
        """Submit an agent's answer without a branch, and accept it."""
        output = {"answer": "Nothing needs to change.", "branch": None}
        self.take(self.report(task_id, Submitted(None, lands=True), output))
        self.report(task_id, Accepted("maintainer"))

    def reject(self, task_id: str, why: str) -> None:
        """Reject the commit for whose review a task is parked."""
        (asked,) = self.store.questions(task_id, open=True).questions
        self.store.answer(asked.question_id, {"commit": asked.subject["commit"], "decision": "reject"})
        self.take(task_id)
        self.report(task_id, Stopped(Ending.REJECTED, why))

    def send_back(self, task_id: str, why: str) -> str:
        """Submit an agent's work, and send it back for another round."""
        return self.report(self.finish(task_id), SentBack(why))

    def review(self, task_id: str, **fields: Any) -> Review:
        """Return the review of a task's work."""
        work = work_in(msgspec.json.encode({"answer": "", "branch": None, "diff": DIFF}))
        assert work is not None
        diff = diffs.pack(work.diff, 10_000)
        title, branch = self._title(task_id), f"tessera/{task_id}/1"
        facts = (_commit(task_id), branch, title, "main", _commit("main"), "0" * 16, diff, (task_id,))
        return Review(*facts, summary=ANSWER, reviewer="codex", **fields)

    def ask_for_review(self, task_id: str) -> None:
        """Submit an agent's work, and park the task for a person's review."""
        review = self.review(task_id, verdict=_APPROVAL, phase=AwaitsPerson(), person=Person.ASKED)
        self.ask(
            self.finish(task_id, None, DIFF, **{CHECKPOINT_KEY: review}),
            questions.text_for(review),
            questions.schema_for(review),
            purpose="review",
            subject=questions.subject_for(review),
        )

    def ask_for_acceptance(self, task_id: str) -> str:
        """Finish a task, and park it as if it had changed nothing."""
        return self.ask(
            self.finish(task_id, diff=""),
            "It changed nothing.",
            acceptance.ANSWER_SCHEMA,
            purpose="acceptance",
            subject={"task": task_id},
        )

    def publish(self, task_id: str, awaited: Awaited, url: str = "") -> None:
        """Submit an agent's work, and leave the task waiting for the forge."""
        number = 200 + self.count
        record = Record(f"tessera-pr/{task_id}", number, url or f"https://forge.example/pulls/{number}")
        self.finish(task_id, pull_request=pull_request_state.State(record, waiting_for=awaited))
        self.store.release(task_id, self._tokens[task_id], 3_600)

    def _title(self, task_id: str) -> str:
        return self.store.handover(task_id).title

    def _claim(self, task_id: str, worker: str, **options: Any) -> int:
        lease = self.store.claim(self.queue, worker, **options)
        assert lease is not None
        assert lease.task_id == task_id
        self._tokens[task_id] = lease.fencing_token
        return lease.fencing_token


def fill(store: Tessera, queue: str = "tasks", count: int = SAMPLE_TASKS) -> None:
    """Create a team with tasks in every column. Of the tasks beyond the first 24, half have landed."""
    for _ in activity(store, queue, count):
        pass


def activity(store: Tessera, queue: str = "tasks", count: int = SAMPLE_TASKS) -> Iterator[float]:
    """Do what `fill` does, and yield the seconds that a scripted clock should advance between the steps.

    The steps of 24 tasks take `SAMPLE_SECONDS`.
    """
    workers, extra = SampleTeam(store, queue), max(0, count - SAMPLE_TASKS)

    def started(text: str, progress: str = "working", fraction: float | None = None) -> str:
        return workers.start(workers.add(text), progress, fraction)

    for title in (*(f"Add type hints to module {number}" for number in range(extra // 2)), *LANDED):
        task_id = started(title)
        yield 250
        workers.land(task_id)
        yield 30
    failed = workers.fail(started("Move the settings to TOML"), "2 tests of test_settings.py fail")
    workers.block(workers.add("Document the new settings", [failed]), failed)
    workers.publish(started("Paginate the invoice API"), Awaited.REVIEW)
    yield 90
    login = started("Write the login page", "edits login.html", 0.6)
    workers.add("Add password reset", [login])
    yield 120
    search = started("Speed up the search", "runs pytest -q", 0.85)
    workers.add("Highlight search matches", [search])
    workers.ask_for_review(started("Retry failed webhooks"))
    yield 150
    workers.publish(started("Upgrade to Django 5"), Awaited.CI)
    again = workers.send_back(started("Rename Account to Customer"), "The merge conflicts in models.py.")
    workers.start(again, "edits models.py", 0.4)
    yield 100
    workers.ask(started("Match customers by name"), "May I run `pip install rapidfuzz`?", {"type": "boolean"})
    yield 80
    workers.finish(started("Round taxes per line"), "running make test")
    started("Add refunds to the ledger", "reads ledger.py", 0.15)
    for title in (*QUEUED, *(f"Add tests for module {number}" for number in range(extra - extra // 2))):
        workers.add(title)


def _commit(name: str) -> str:
    return hashlib.sha256(name.encode()).hexdigest()[:40]
