"""A scenario that uses every operation and takes tasks through every kind of failure and timeout.

python scenario.py STORE RESPONSES
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

if __name__ == "__main__":
    sys.path.insert(0, str(Path(__file__).parents[3]))

from tessera.changes.assignments import Assignment, Merge, with_assignment
from tessera.changes.change import Work
from tessera.changes.events import Merged, Submitted
from tessera.changes.stored import Landed
from tessera.core.task_addresses import DEFAULT_LANDER
from tests.monitoring.alerts.rules import poll_once
from tests.support import raw_sql
from tests.system.crash.data_steps import DataSteps

SCHEMA = {"type": "object", "required": ["go"]}


class Scenario(DataSteps):
    """The full crash scenario, which starts from the beginning or resumes where it was interrupted."""

    def run(self) -> None:
        """Run all remaining steps."""
        self.settings()
        self.keys()
        self.retries()
        self.scheduling()
        self.parking()
        self.splitting()
        self.dead_letters()
        self.cancelling()
        self.damage()
        self.reaping()
        self.batches()
        self.importing()
        self.model_jobs()
        self.handover()
        self.limiting()
        self.waiting()
        self.chatting()
        self.reclaiming()
        self.landing()
        self.documents()
        self.files()

    def reclaiming(self) -> None:
        """Lose a lease in an outage, and take it back."""
        store = self.store
        settings = dict(heartbeat_seconds=1, max_crashes=2)
        self.step("crash budget", lambda: store.define_queue("outage", **settings))
        self.step("join", lambda: store.announce_agent("a", ["outage"], "codex", "idle", "m"))
        self.step("announce", lambda: store.announce_worker("w", ["outage"], 1))
        self.step("enqueue o1", lambda: store.enqueue(queue="outage", kind="k", brief={}, task_id="o1"))
        self.step("claimable", lambda: store.claimable("outage"))
        token = self.claim("o1", "outage")
        self.advance_clock("outage", 3)
        lease = self.step("reclaim", lambda: store.reclaim("o1", token))
        self.finish_held("o1", lease["fencing_token"])

    def landing(self) -> None:
        """Land the first of two competing attempts, which drops the second and takes over its dependent."""
        store = self.store
        brief = with_assignment({}, Assignment(merge=Merge("", attempts=("x1", "x2"))))
        self.step("coding queue", lambda: store.define_queue("code", coding_agents=True))
        self.step("enqueue x1", lambda: store.enqueue("code", "k", brief, task_id="x1", alone=["src"]))
        self.step("enqueue x2", lambda: store.enqueue("code", "k", brief, task_id="x2"))
        self.step("enqueue x3", lambda: store.enqueue("code", "k", {}, task_id="x3", needs=["x2"]))
        token = self.claim("x1", "code")
        submitted = Submitted(Work("b", "abcd"), lands=True)
        self.step("hand on x1", lambda: store.advance_code_change("x1", submitted, token, {"answer": "a"}))
        claim = dict(addresses=[DEFAULT_LANDER], only_addressed=["code"], idempotency_key="land-x1")
        held = self.step("claim x1 to land", lambda: store.claim("code", "m", **claim))["fencing_token"]
        self.step("pick x1", lambda: store.pick_attempt("x1", held))
        merged = Merged(Landed("beef", "main", "b"))
        self.step("land x1", lambda: store.advance_code_change("x1", merged, held).state)
        self.finish("x3", "code")

    def limiting(self) -> None:
        """Run two tasks on a resource with a concurrency limit of one, pausing and unpausing it between
        them.
        """
        store = self.store
        use = dict(queue="limited", kind="k", brief={}, uses=["account:a"], alone=["src"])
        self.step("limited queue", lambda: store.define_queue("limited"))
        self.step("limit", lambda: store.define_limit("limited", resource="account:*", at_once=1))
        self.step("share", lambda: store.define_shared_limit("account:a", at_once=1))
        self.step("enqueue l1", lambda: store.enqueue(use, task_id="l1"))
        self.step("enqueue l2", lambda: store.enqueue(use, task_id="l2", sender="lead"))
        token = self.claim("l1", "limited")
        self.step("claim at the limit", lambda: store.claim("limited", "w"))
        self.finish_held("l1", token)
        self.step("pause an account", lambda: store.pause_starts("limited", 60, resource="account:a"))
        self.step("end the pause", lambda: store.pause_starts("limited", 0, resource="account:a"))
        self.finish("l2", "limited")
        self.step("take over l2", lambda: store.mark_sent_tasks("heir", ["l2"], unread=True))
        self.step(
            "unshare",
            lambda: [store.remove_shared_limit(limit.resource) for limit in store.shared_limits().limits],
        )

    def waiting(self) -> None:
        """Suspend task w until the group of its new child has ended."""
        store = self.store
        child = {"task_id": "w.x", "brief": {}, "group": "g"}
        self.step("enqueue w", lambda: store.enqueue(queue="limited", kind="k", brief={}, task_id="w"))
        token = self.claim("w", "limited")
        self.step(
            "suspend w",
            lambda: store.update_waits("w", token, children=[child], groups=["g"], suspend=True).groups,
        )
        self.finish("w.x", "limited")
        self.finish("w", "limited")

    def chatting(self) -> None:
        """Let task m stream, receive a message and spend its budget. Then run it again."""
        store = self.store
        part = {"step": "s", "name": "say", "chunks": '["a"]'}
        task = dict(queue="limited", kind="k", brief={}, task_id="m", budget_usd=1)
        self.step("enqueue m", lambda: store.enqueue(task))
        token = self.claim("m", "limited")
        append = dict(task_id="m", fencing_token=token, key="k", parts=[part])
        self.step("stream", lambda: store.append_streams([append]))
        self.step("send", lambda: store.send_message("m", "hello", key="once"))
        self.step("spend", lambda: store.record_steps("m", token, [{"key": "a", "name": "a", "cost_usd": 1}]))
        self.step("record costs", lambda: store.record_costs("m", token, [{"key": "late", "cost_usd": 0}]))
        self.step("define a budget", lambda: store.budgets().rules or store.define_budget("tenant", usd=1))
        self.step("check a budget", lambda: store.check_budget("task", "m", usd=1))
        self.step("start a step", lambda: store.start_step("m", token))
        self.step("allow", lambda: store.answer(store.questions("m").questions[0].question_id, "allow"))
        self.finish_held("m", token)
        self.step("rerun m", lambda: store.rerun("m", new_task_id="m2"))
        self.finish("m2", "limited")

    def settings(self) -> None:
        store = self.store
        settings = dict(heartbeat_seconds=10, miss_limit=1, lease_seconds=60, backoff_base_seconds=2)
        self.step("define", lambda: store.define_queue("q", max_attempts=2, **settings))
        self.step("define another", lambda: store.define_queue("other"))
        self.step("define again", lambda: store.define_queue("q", weight=2))
        self.step("pause", lambda: store.pause_queue("q"))
        self.step("pause again", lambda: store.pause_queue("q"))
        self.step("enqueue a", lambda: store.enqueue(queue="q", kind="k", brief={"a": 1}, task_id="a"))
        self.step("claim while paused", lambda: store.claim("q", "w"))
        self.step("resume the queue", lambda: store.resume_queue("q"))

    def keys(self) -> None:
        """Issue a key with the `public` effect class, a plain key, and a key that is then revoked."""
        store = self.store
        public = ["read", "public"]
        self.step("approval", lambda: store.issue_approval(effect_classes=public))

        def issue_public() -> Any:
            if self.revoke_lost_keys("loud"):  # the lost key used up the approval
                approval = store.issue_approval(effect_classes=public).approval
            else:
                approval = self.responses["approval"]["approval"]
            return store.issue_key(name="loud", effect_classes=public, approval=approval)

        self.step("issue loud", issue_public)
        for name in ("plain", "doomed"):
            self.step(f"issue {name}", lambda n=name: (self.revoke_lost_keys(n), store.issue_key(name=n))[1])
        doomed = self.responses["issue doomed"]["grant"]["key_id"]
        self.step("revoke doomed", lambda: store.revoke_key(doomed))
        self.step("revoke doomed again", lambda: store.revoke_key(doomed))

    def revoke_lost_keys(self, name: str) -> bool:
        """Revoke keys with this name whose secret was lost in a crash. Return True if there were any."""
        keys = self.store.keys()
        lost = [key.key_id for key in keys if key.name == name and not key.revoked_at]
        for key_id in lost:
            self.store.revoke_key(key_id)
        return bool(lost)

    def retries(self) -> None:
        """Fail and retry task a. Task b depends on it, and task c is delayed."""
        store = self.store
        self.step("enqueue a again", lambda: store.enqueue(queue="q", kind="k", brief={}, task_id="a"))
        b = dict(queue="q", kind="k", brief={"b": 1}, task_id="b", depends_on=["a"])
        self.step("enqueue b", lambda: store.enqueue(b))
        c = dict(queue="other", kind="k", brief={"c": 1}, task_id="c", delay_seconds=5)
        self.step("enqueue c", lambda: store.enqueue(c))
        token = self.claim("a")
        self.step("heartbeat a", lambda: store.heartbeat("a", token))
        self.step("fail a", lambda: store.submit("a", token, {"n": 1}, "a-fails", False, "oh"))
        self.advance_clock("backoff of a", 3)
        self.finish("a")
        self.step("replay a", lambda: store.submit("a", 9, None, "a-done"))
        self.advance_clock("delay of c", 5)
        self.finish("c", queue="other")

    def scheduling(self) -> None:
        """Define a schedule, run it manually, let it fire once when due, and remove it."""
        store = self.store
        task = dict(queue="other", kind="k", brief={"slot": 1})
        every = dict(every_seconds=600, overlap="skip")
        self.step("schedule", lambda: store.define_schedule("s", task=task, **every))
        manual_run = self.step("run it", lambda: store.run_schedule("s"))
        self.step("cancel it", lambda: store.cancel(manual_run, "enough"), self.is_cancelled(manual_run))
        self.advance_clock("a slot", 600)
        self.step("reap the slot", store.reap)
        (schedule,) = self.step("list schedules", store.schedules)
        self.finish(schedule["last_task_id"], queue="other")
        self.step(
            "unschedule",
            lambda: [store.remove_schedule(schedule.name).name for schedule in store.schedules()],
        )

    def parking(self) -> None:
        """Park and resume task b, park it again until it times out, then release it."""
        store = self.store
        token = self.claim("b")
        self.step("park b", lambda: store.park("b", token, "why?", input_schema=SCHEMA), self.parked("b", 1))
        self.alerting()
        self.step("resume b", lambda: store.resume("b", {"go": True}, 1), self.is_ready("b"))
        token = self.claim("b")
        self.step("park b again", lambda: store.park("b", token, "why?", 5), self.parked("b", 2))
        self.advance_clock("park timeout of b", 6)
        self.expect_error("resume b late", "invalid_state", lambda: store.resume("b", {}, 2))
        token = self.claim("b")
        self.step("release b", lambda: store.release("b", token, 1), self.is_ready("b"))
        self.advance_clock("release delay of b", 1)

    def alerting(self) -> None:
        """Raise an alert for parked task b and dismiss it."""
        runtime = self.store._transport._runtime
        self.step("raise alerts", lambda: [alert.alert_id for alert in poll_once(self.store, runtime)])
        (alert_id,) = self.responses["raise alerts"]
        self.step("dismiss it", lambda: self.store.dismiss_alert(alert_id))

    def splitting(self) -> None:
        """Split task b, and let the lease on one child expire so that its heartbeat is rejected."""
        store = self.store
        token = self.claim("b")
        children = [
            {"brief": {"x": 1}, "task_id": "b.x"},
            {"brief": {"y": 1}, "task_id": "b.y", "after": [0], "kind": "other"},
        ]
        self.step(
            "split b", lambda: store.split("b", token, children), lambda: bool(store.task("b").children)
        )
        token = self.claim("b.x")
        self.advance_clock("silence", 11)
        self.expect_error("heartbeat of a lapsed lease", "stale_lease", lambda: store.heartbeat("b.x", token))
        self.advance_clock("backoff of b.x", 3)
        self.finish("b.x")

    def dead_letters(self) -> None:
        """Fail task b.y until it is dead, finish its parent, and requeue b.y."""
        store = self.store
        for attempt in (1, 2):
            token = self.claim("b.y")
            key = f"b.y-fails-{attempt}"
            self.step(key, lambda token=token, key=key: store.submit("b.y", token, None, key, False, "no"))
            self.advance_clock(f"after {key}", 5)
        self.finish("b")
        self.step("requeue b.y", lambda: store.requeue("b.y"))

    def cancelling(self) -> None:
        """Cancel and edit requeued tasks, then cancel a parent that has a leased child and a dependent."""
        store = self.store
        again = self.responses["requeue b.y"]
        self.step("cancel again", lambda: store.cancel(again, "no need"), self.is_cancelled(again))
        self.step("renew", lambda: store.requeue_tasks(["b.y"]).requeued)
        new = [task.task_id for task in store.find_tasks(state="ready", queue="q").tasks]
        self.step("edit", lambda: store.edit_tasks(new, priority=5).edited)
        self.step("cancel many", lambda: store.cancel_tasks(new, "no need either").descendants)
        self.step("dismiss", lambda: store.dismiss_tasks(["b.y"]).dismissed)
        self.step("enqueue d", lambda: store.enqueue(queue="q", kind="k", brief={}, task_id="d"))
        e = dict(queue="other", kind="k", brief={}, task_id="e", depends_on=["d"])
        self.step("enqueue e", lambda: store.enqueue(e))
        token = self.claim("d")
        children = [{"brief": {}, "task_id": "d.x"}, {"brief": {}, "task_id": "d.y", "after": [0]}]
        self.step(
            "split d", lambda: store.fan_out("d", token, children), lambda: bool(store.task("d").children)
        )
        self.claim("d.x")
        self.step("cancel d", lambda: store.cancel("d", "enough"), self.is_cancelled("d"))
        self.finish("e", queue="other")

    def damage(self) -> None:
        """Corrupt a task's stored brief. The task that depends on it still runs."""
        store = self.store
        self.step("enqueue f", lambda: store.enqueue(queue="q", kind="k", brief={"f": 1}, task_id="f"))
        g = dict(queue="q", kind="k", brief={}, task_id="g", depends_on=["f"])
        self.step("enqueue g", lambda: store.enqueue(g))
        self.step("corrupt a brief", self.corrupt_brief)
        self.finish("g")

    def reaping(self) -> None:
        """Let the reaper process an expired lease and a timed-out park."""
        store = self.store
        for name in ("h", "i"):
            self.step(
                f"enqueue {name}", lambda n=name: store.enqueue(queue="q", kind="k", brief={}, task_id=n)
            )
        self.claim("h")
        token = self.claim("i")
        self.step("park i", lambda: store.park("i", token, "why?", 20), self.parked("i", 1))
        self.advance_clock("a while", 30)
        self.step("reap", store.reap)
        self.step("reap again", store.reap)
        self.advance_clock("backoff of h", 5)
        self.finish("h")
        self.finish("i")

    def importing(self) -> None:
        """Import a task from another store and finish it."""
        store = self.store
        at = "2026-01-01T00:00:00.000000Z"
        entry = dict(
            type="task",
            task_id="moved",
            queue="other",
            kind="k",
            effect_class="read",
            priority=0,
            state="leased",
            brief={"from": "elsewhere"},
            created_at=at,
            updated_at=at,
        )
        self.step("import", lambda: store.import_entries([entry]).passed_over)
        self.step("end the import", lambda: store.import_entries([], finish=True).passed_over)
        self.finish("moved", queue="other")

    def batches(self) -> None:
        """Enqueue three tasks in a batch, then claim, extend and submit them in batches."""
        store = self.store
        specs = [dict(queue="q", kind="k", brief={"n": n}, task_id=f"k{n}") for n in range(3)]
        specs[2]["depends_on"] = ["k0"]
        self.step("enqueue batch", lambda: store.enqueue_batch(specs))
        leases = self.step("claim batch", lambda: store.claim_batch("q", "w", 3, idempotency_key="batch"))
        submits = [
            dict(
                task_id=lease["task_id"], fencing_token=1, idempotency_key=f"batch-{lease['task_id']}", ok=ok
            )
            for lease, ok in zip(leases, (True, False), strict=True)
        ]
        self.step("submit batch", lambda: store.submit_batch(submits))
        self.advance_clock("backoff of k1", 5)
        (lease,) = self.step("claim one", lambda: store.claim_batch("q", "w", 1, idempotency_key="one"))
        held = dict(task_id=lease["task_id"], fencing_token=lease["fencing_token"])
        self.step("heartbeat batch", lambda: store.heartbeat_batch([held]))
        chained = [dict(held, idempotency_key="chained")]
        both = self.step(
            "submit and claim", lambda: store.submit_and_claim(chained, "q", "w", 1, idempotency_key="next")
        )
        (lease,) = both["leases"]
        self.step("submit last", lambda: store.submit(lease["task_id"], lease["fencing_token"], None, "last"))

    def model_jobs(self) -> None:
        """Cancel one model job during its lease, and stop another by parking the task."""
        store = self.store
        self.step("enqueue j", lambda: store.enqueue(queue="q", kind="k", brief={}, task_id="j"))
        token = self.claim("j")
        self.step("register job", lambda: store.register_job("j", token, "job-1", "muse"))
        self.step("job progresses", lambda: store.update_job("job-1", "in_progress", {"tokens": 5}))
        self.step("job is cancelled", lambda: store.update_job("job-1", "cancelled", {"tokens": 7}, 0.5))
        self.advance_clock("backoff of j", 5)
        token = self.claim("j")
        self.step("register another", lambda: store.register_job("j", token, "job-2", "muse"))
        self.step("park j", lambda: store.park("j", token, "why?"), self.parked("j", 1))
        self.step("job stops", lambda: store.update_job("job-2", "incomplete"))
        self.step("resume j", lambda: store.resume("j", "go on"), self.is_ready("j"))
        self.finish("j")

    def handover(self) -> None:
        """Add a note, a checkpoint and a question to task p, and answer the question during the lease."""
        store = self.store
        self.step("instruct", lambda: store.set_instructions("q", "Read first."))
        self.step("enqueue p", lambda: store.enqueue(queue="q", kind="k", brief={}, task_id="p"))
        token = self.claim("p")
        self.step("note", lambda: store.note("It is b.py.", "p"))
        self.step("save", lambda: store.heartbeat("p", token, progress="half", checkpoint={"page": 3}))
        self.step(
            "record", lambda: store.append_transcript("p", token, 1, [{"kind": "message", "text": "Done."}])
        )
        blob = self.step("save output", lambda: store.put_step_blob("p", token, b"1"))
        steps = [{"key": "a", "name": "a", "blobs": [blob], "cost_usd": 1}]
        steps.append({"key": "doubt:a", "name": "a", "kind": "internal", "output": "check it"})
        self.step("record steps", lambda: store.record_steps("p", token, steps))
        self.step("dismiss doubts", lambda: store.dismiss_doubts(["p"]))
        self.step("update statistics", lambda: store.update_statistics().more)
        question = self.step("ask", lambda: store.ask("p", token, "why?"))
        self.step("answer", lambda: store.answer(question["question_id"], "because"))
        self.finish_held("p", token)

    # Helpers

    def claim(self, task_id: str, queue: str = "q") -> int:
        """Claim the expected task and return its fencing token. An idempotency key makes the retry safe."""
        self.claim_counts[task_id] += 1
        name = f"claim {task_id} {self.claim_counts[task_id]}"
        key = name.replace(" ", "-")
        lease = self.step(name, lambda: self.store.claim(queue, "w", idempotency_key=key))
        assert lease["task_id"] == task_id, lease
        return int(lease["fencing_token"])

    def finish(self, task_id: str, queue: str = "q") -> None:
        """Claim a task and submit its result."""
        self.finish_held(task_id, self.claim(task_id, queue))

    def finish_held(self, task_id: str, token: int) -> None:
        """Submit the result of a leased task."""
        self.step(
            f"finish {task_id}",
            lambda: self.store.submit(task_id, token, {"done": task_id}, f"{task_id}-done"),
        )

    def parked(self, task_id: str, park: int) -> Any:
        return lambda: self.store.task(task_id).parks == park

    def is_ready(self, task_id: str) -> Any:
        return lambda: self.store.task(task_id).state == "ready"

    def is_cancelled(self, task_id: str) -> Any:
        return lambda: self.store.task(task_id).state == "cancelled"

    def corrupt_brief(self) -> None:
        """Simulate disk corruption in the brief of task f."""
        connection = raw_sql.connect(self.path)
        connection.execute(
            "update briefs set brief = '{' where serial = (select serial from tasks where task_id = 'f')"
        )
        connection.close()


if __name__ == "__main__":
    Scenario(*sys.argv[1:4]).run()
