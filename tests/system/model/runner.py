"""Run steps on a store and on the model, and compare the two after each.

A step is a library call or one of the `Runner`'s own actions, such as `pass_time`. Steps refer to generated
ids by name: "t12" is the task that step 12 created, "t12.1" its second one, "c12" its change and "q12" its
question. A call on a lease uses the task's latest token unless it gives another. So any subset of a history
is also a history, which is what shrinking needs.
"""

from __future__ import annotations

from collections import Counter
from contextlib import closing
from copy import deepcopy
from dataclasses import replace
from itertools import count, islice
from typing import Any, NamedTuple

import tessera
from tessera.core.errors import TesseraError
from tessera.testing import World
from tests.support import raw_sql
from tests.system.model import compare
from tests.system.model.compare import PAGE, plain
from tests.system.model.engines import Sqlite
from tests.system.model.expect import Fields, expect, require
from tests.system.model.spec import OPERATIONS, Model, transfer
from tests.system.model.spec.applications import lacks_budget
from tests.system.model.spec.entities import SECOND, Refused, parse_time
from tests.system.model.spec.state import Observed

ON_A_LEASE = (
    "heartbeat",
    "submit",
    "split",
    "fan_out",
    "park",
    "release",
    "ask",
    "register_job",
    "record_steps",
    "put_step_blob",
    "update_waits",
    "start_step",
)
APPLY_RETENTION = ("reap", "remove_expired")
METHODS = {"claim": "claim_or_wait", "claim_batch": "claim_batch_or_wait"}  # these return the retry time
UNORDERED = ("passed_over", "cancelled", "dismissed", "edited", "recalled", "restored")


class Step(NamedTuple):
    number: int
    name: str
    arguments: dict[str, Any]


class Runner:
    """A store, opened twice as by two processes, and its model."""

    def __init__(self, engine: Sqlite, jitter: float) -> None:
        self.engine = engine
        self.model = Model(jitter)
        self.world = World(u=jitter)
        numbers = count(1)
        self.runtime = replace(
            self.world.runtime(), new_id=lambda prefix: f"{prefix}01a3185c50007000{2**63 + next(numbers):x}"
        )
        self.ids: dict[str, str] = {}  # name -> generated id
        self.outcome = ""  # a summary of the last step's result
        self.calls: Counter[str] = Counter()  # the operations that succeeded
        self.highest_token = 0
        self.saved: tuple[str, Model] | None = None  # the last backup, and the model as of then
        self.handles: list[tessera.Tessera] = []
        self._clock_offset = 0  # the latest instant that the store has shown, minus the elapsed time
        self._open(engine.new_store())
        self._log: list[dict[str, Any]] = []
        self._tasks: dict[str, dict[str, Any]] = {}  # as last read
        self._read_clock()

    @property
    def store(self) -> tessera.Tessera:
        return self.handles[0]

    def close(self) -> None:
        while self.handles:
            self.handles.pop().close()

    def name_of(self, generated_id: str) -> str:
        return next((name for name, known_id in self.ids.items() if known_id == generated_id), generated_id)

    def run(self, step: Step) -> None:
        model = self.model
        arguments = self._resolve(step.arguments)
        model.observed = Observed()
        model.queue_events = []
        self.outcome = ""
        model.events.clear()
        if step.name in ON_A_LEASE:
            arguments = self._with_token(arguments)
        for name in arguments.keys() & {"submits", "heartbeats", "appends"}:
            arguments[name] = [self._with_token(item) for item in arguments[name]]
        if step.name not in OPERATIONS:
            getattr(self, step.name)(**arguments)
        elif step.name != "undo_change" or arguments["change_id"] in model.changes:
            self._call(step, arguments)

    # Library calls

    def _call(self, step: Step, arguments: dict[str, Any]) -> None:
        model = self.model
        observed = self.model.observed
        removed_before = set(model.removed)
        try:
            observed.result = plain(getattr(self.store, METHODS.get(step.name, step.name))(**arguments))
            self.calls[step.name] += 1
        except TesseraError as error:
            observed.error = error.code
            self.outcome = f"refused, {error.code}: {error.detail[:80]}"
        applies_retention = step.name in APPLY_RETENTION
        may_suspend = "claim" in step.name and any(map(lacks_budget, model.tasks.values()))
        everything = applies_retention or may_suspend or step.number % self.engine.full_read_interval == 0
        self._observe(everything=everything)
        if applies_retention:
            self._observe_retention()
        self._name_new_ids(step)
        if step.name == "record_steps" and observed.result:
            observed.job_ids = [job.job_id for job in self.store.jobs(arguments["task_id"], limit=PAGE).jobs]
        try:
            expected = OPERATIONS[step.name](model, **deepcopy(arguments))
        except Refused as refusal:
            detail = f"expected {' or '.join(refusal.args)}, got {self.outcome or observed.result}"
            require(observed.error in refusal.args, f"{step.name} is refused", detail)
        else:
            require(observed.error is None, f"{step.name} succeeds", self.outcome)
            expect(step.name, _sort_unordered(observed.result), expected)
        compare.compare_events(model)
        self._compare(everything=everything)
        if step.name == "remove_expired" and set(model.removed) != removed_before:
            compare.compare_workflows(model, self.store)

    def _resolve(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {key: self._resolve(item) for key, item in value.items()}
        if isinstance(value, list):
            return [self._resolve(item) for item in value]
        return self.ids.get(value, value) if isinstance(value, str) else value

    def _with_token(self, arguments: dict[str, Any]) -> dict[str, Any]:
        task = self.model.tasks.get(arguments["task_id"]) or self.model.removed.get(arguments["task_id"])
        return {"fencing_token": max(1, task.token) if task else 1} | arguments

    def _name_new_ids(self, step: Step) -> None:
        model = self.model
        result = self.model.observed.result
        created = [task_id for task_id in model.observed.tasks if task_id not in model.tasks]
        for index, task_id in enumerate(
            task_id for task_id in created if task_id.startswith("t_") or ":now_" in task_id
        ):
            self.ids[f"t{step.number}.{index}" if index else f"t{step.number}"] = task_id
        if isinstance(result, dict) and "change_id" in result:
            self.ids[f"c{step.number}"] = result["change_id"]
        if step.name in ("ask", "park") and result:
            question = self.store.questions(result["task_id"], limit=PAGE).questions[-1]
            model.observed.question_id = self.ids[f"q{step.number}"] = question.question_id
        elif asked := [event for event in model.observed.events if event["type"] == "asked"]:
            model.observed.question_id = self.ids[f"q{step.number}"] = asked[0]["data"]["question_id"]
        leased = [event["task_id"] for event in model.observed.events if event["type"] == "claimed"]
        parts = [
            f"{verb} {', '.join(ids)}" for verb, ids in (("creates", created), ("leases", leased)) if ids
        ]
        self.outcome = self.outcome or "; ".join(parts)

    # Reading the store

    def _observe(self, *, everything: bool) -> None:
        """Read the new events, and either all tasks or those that the events name."""
        observed = self.model.observed
        observed.events = plain(self.store.events(self._log[-1]["seq"] if self._log else 0, 10 * PAGE))
        for event in observed.events:
            if self._log:
                last = self._log[-1]
                in_sequence = event["seq"] == last["seq"] + 1 or event["type"] == "store_restored"
                require(in_sequence and event["at"] >= last["at"], "events are in sequence", (last, event))
            self._log.append(event)
        if everything:
            self._tasks = {task["task_id"]: task for task in plain(self.store.tasks(limit=PAGE).tasks)}
        else:
            for task_id in dict.fromkeys(event["task_id"] for event in observed.events if event["task_id"]):
                self._read_task(task_id)
        observed.tasks = self._tasks

    def _read_task(self, task_id: str) -> dict[str, Any]:
        self._tasks[task_id] = plain(self.store.task(task_id))
        return self._tasks[task_id]

    def _observe_retention(self) -> None:
        model = self.model
        observed = self.model.observed
        rules = {what for what, _ in model.retention}
        for task in model.tasks.values():
            if (
                "outputs" in rules
                and task.task_id in observed.tasks
                and not all(r.emptied for r in task.results)
            ):
                results = self.store.results(task.task_id)
                observed.emptied |= {result.idempotency_key for result in results if result.output is None}
        streaming = [task.task_id for task in model.tasks.values() if task.stream]
        observed.without_transcript = {
            task_id
            for task_id in observed.tasks.keys() & streaming
            if not self.store.transcript(task_id).entries
        }
        if "records" in rules:
            existing = compare.read_versions(self.store, model.records)
            observed.removed_versions = model.versions().keys() - existing
        if "events" in rules:
            kept = {event.seq for event in self.store.events(0, 10 * PAGE)}
            observed.removed_events = [event for event in self._log if event["seq"] not in kept]
            self._log = [event for event in self._log if event["seq"] in kept]

    def _compare(self, *, everything: bool) -> None:
        compare.compare_tasks(self.model, None if everything else self._read_task)
        if everything:
            compare.compare_counts(self.model, plain(self.store.counts(recount=True)))
        self.highest_token = max([self.highest_token, *(task.token for task in self.model.tasks.values())])

    def _check_clock(self, now: int) -> None:
        """Check that the store follows the wall clock, or its own past if the wall clock was set back."""
        wall = self.world.now_us
        elapsed = self.world.elapsed_us
        self._clock_offset = max(self._clock_offset, wall - elapsed)
        earliest = max(wall, parse_time(self._log[-1]["at"]) if self._log else 0)
        require(earliest <= now <= self._clock_offset + elapsed, "time never runs backwards", now)
        self.model.now = now
        self.model.wall = wall

    def _open(self, url: str) -> None:
        self.url = url
        for _ in range(2):
            self.handles.append(tessera.open(url, runtime=self.runtime))

    def _continue_with(self, url: str) -> None:
        """Switch to a store with a different event log."""
        self.close()
        self._open(url)
        self.model.observed = Observed()
        self._log = plain(self.store.events(0, 10 * PAGE))
        self._read_clock()

    # Actions that are not single library calls

    def compare_everything(self) -> None:
        self._observe(everything=True)
        expect("events without a call", self.model.observed.events, [])
        self._compare(everything=True)
        compare.compare_everything(self.model, self.store)

    def pass_time(self, microseconds: int) -> None:
        self.world.now_us += microseconds
        self.world.elapsed_us += microseconds
        before = self.model.now
        self._read_clock()
        require(self.model.now >= before, "time never runs backwards", self.model.now)

    def set_clock(self, seconds: int) -> None:
        """Step the wall clock, but not back past a schedule: which slots then repeat is unspecified."""
        has_schedules = self.model.schedules or (self.saved and self.saved[1].schedules)
        if seconds > 0 or not has_schedules:
            self.world.now_us += seconds * SECOND
            self.pass_time(0)

    def switch_process(self) -> None:
        self.handles.reverse()
        self._read_clock()

    def restart(self) -> None:
        self.store.close()
        self.handles[0] = tessera.open(self.url, runtime=self.runtime)
        self._read_clock()

    def _read_clock(self) -> None:
        self._check_clock(parse_time(self.store.counts().as_of))

    def damage_brief(self, task_id: str) -> None:
        """Change a stored brief as a bad disk would."""
        task = self.model.tasks.get(task_id)
        if task and task.state in ("ready", "waiting") and self.engine.has_sql_access:
            with closing(raw_sql.connect(self.url)) as connection:
                connection.execute(
                    "update briefs set brief = brief || ' ' "
                    "where serial = (select serial from tasks where task_id = ?)",
                    (task_id,),
                )
            task.damaged = True

    def export_and_import(self, interrupt_after: float | None = None) -> None:
        """Continue in a new store that imports this one, optionally after a partial first attempt."""
        # The new store knows only the wall clock, so correct that first if it was set back.
        self.world.now_us = self._clock_offset + self.world.elapsed_us
        lines = list(self.store.export())
        require(not lines[-1].get("left_out"), "an export is complete", lines[-1])
        url = self.engine.new_store()
        with tessera.open(url, runtime=self.runtime) as target:
            if interrupt_after is not None:
                try:
                    target.import_lines(_interrupted(lines, int(interrupt_after * len(lines))))
                except InterruptedError:
                    self.model.reach("an import is interrupted")
            expect("import", plain(target.import_lines(lines)), Fields(passed_over={}))
        self.calls["import_entries"] += 1
        self._continue_with(url)
        transfer.imported(self.model)
        self.compare_everything()

    def backup(self) -> None:
        self.close()
        self.saved = self.engine.backup(self.url, self.runtime), deepcopy(self.model)
        self._open(self.url)
        self._read_clock()

    def restore(self) -> None:
        """Go back to the last backup."""
        if self.saved is None:
            return
        file, model = self.saved
        self.close()
        url = self.engine.restore(file, self.url, self.runtime)
        reached, self.model = self.model.reached, deepcopy(model)
        self.model.reached = reached
        self._continue_with(url)
        epoch = max(event["seq"] for event in self._log if event["type"] == "store_restored")
        transfer.restored(self.model, epoch, self.highest_token)
        self.compare_everything()

    def require_finished(self) -> None:
        unfinished = [task for task in self.model.tasks.values() if not task.ended]
        require(not unfinished, "every task can be finished", unfinished)


def _interrupted(lines: list[dict[str, Any]], after: int) -> Any:
    yield from islice(lines, after)
    raise InterruptedError


def _sort_unordered(result: Any) -> Any:
    if not isinstance(result, dict):
        return result
    return {name: sorted(value) if name in UNORDERED else value for name, value in result.items()}
