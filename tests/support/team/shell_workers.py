"""A team whose agents are shell scripts. It runs in the test's process, unlike `tessera up`."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Sequence
from typing import Any
from unittest import mock

import msgspec

from tessera.changes.change import Phase
from tessera.changes.lookups import all_changes
from tessera.core.runtime import real_runtime
from tessera.repository import blockers
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.supervisor import lander
from tessera.team.supervisor.workers import agent_worker
from tessera.worker import Worker
from tessera.worker.attempt import Handler
from tessera.worker.reports import Log, Report
from tests.support.team.project import LANDING, NO_SANDBOX, Project

QUEUE = "fixes"
QUEUES = (QUEUE, "fixes.landing")
ATTEMPTS_MAX = 30
# Saves the prompt, and runs the task's next script. A workflow's repair has the id `againN:TASK`.
# Without a script, it explains why its last one has overwritten a file with conflicts.
_AGENT = """\
task=${0%/*}/${TESSERA_TASK_ID##*:} run=0
while [ -e "$task/prompt.$run" ]; do run=$((run + 1)); done
cat > "$task/prompt.$run"
if [ ! -e "$task/script.$run" ] && grep -q 'Restore what was dropped' "$task/prompt.$run"; then
    exec echo My version replaces the other.
fi
. "$task/script.$run"
"""


class Workers:
    """One shell script as the agent, and one lander. Each method returns when there is nothing left to do.

    Attributes:
        checkout: The checkout in which the team runs.
        workspace: The settings of the `[workspace]` section.
        sandbox: The settings of the `[sandbox]` section.
        sections: Other fields of the workers' spec, such as `review`.
    """

    def __init__(self, project: Project) -> None:
        self.checkout = project.path
        self.workspace: dict[str, Any] = {}
        self.sandbox: dict[str, Any] = NO_SANDBOX
        self.sections: dict[str, Any] = {}
        self._project = project
        self._store = project.store
        self._scripts = project.path.with_name("scripts")
        self._scripts.mkdir()
        (self._scripts / "agent").write_text(_AGENT)
        self._messages: list[str] = []
        self._reporter = Reporter()

    def task(self, task_id: str, *scripts: str, title: str = "", depends_on: Sequence[str] = ()) -> None:
        """Enqueue a task. Its first run executes the first script with `sh -e`, its second run the second."""
        self.scripts(task_id, *scripts)
        title = title or f"Do {task_id}"
        self._store.enqueue(
            queue=QUEUE, kind="code", brief={}, task_id=task_id, title=title, depends_on=list(depends_on)
        )

    def scripts(self, task_id: str, *scripts: str) -> None:
        """Set the script of each run of a task."""
        directory = self._scripts / task_id
        directory.mkdir()
        for run, script in enumerate(scripts):
            (directory / f"script.{run}").write_text(f"{script}\n")

    def work(self, landing: dict[str, Any] | None = None, **agents: Any) -> str:
        """Work on all ready tasks with these `[[agents]]` settings, and return the worker's messages."""
        self._begin()
        self._work(agents, landing or {})
        return "\n".join(self._messages)

    def land(self, **landing: Any) -> str:
        """Land all finished branches with these `[landing]` settings, and return the lander's messages."""
        self._begin()
        self._land(landing)
        return "\n".join(self._messages)

    def drain(self, **landing: Any) -> str:
        """Work and land in turns until every task has ended or is blocked, and return all messages."""
        self._begin()
        while True:
            self._work({}, landing)
            self._land(landing)
            if self._recall():
                self._land(landing)
            if not self._has_claimable(Phase.WORKING):
                return "\n".join(self._messages)

    def prompts(self, task_id: str) -> list[str]:
        """Return the prompt of each run of a task, including runs after it was sent back."""
        return [file.read_text() for file in sorted((self._scripts / task_id).glob("prompt.*"))]

    def errors(self, task_id: str) -> list[str]:
        """Return the errors of a task's failed attempts."""
        return [str(result.error) for result in self._store.results(task_id) if not result.ok]

    def problem(self) -> str:
        """Return the question of the only blocked task, and assert that the task has no failure."""
        (question,) = (found for queue in QUEUES for found in blockers.open_questions(self._store, queue))
        task = self._store.task(question.task_id)
        assert (task.state, task.failures) == ("ready", 0)
        return question.question

    def _recall(self) -> bool:
        """End the delays of landings that wait for another's repair, as a lander that keeps running does."""
        ready = self._ready(Phase.LANDING)
        if waiting := {
            each for each in ready if "lands_after" in (self._store.handover(each).checkpoint or ())
        }:
            self._store.edit_tasks(waiting, delay_seconds=0)
            self._reporter.released -= waiting
        return bool(waiting)

    def _begin(self) -> None:
        """Forget earlier messages, and end the delay of blocked tasks."""
        released = self._reporter.released
        self._messages, self._reporter = [], Reporter()
        self._store.define_queue(QUEUES[1], backoff_base_seconds=0)
        for queue in QUEUES:
            ready = self._store.find_tasks(queue=queue, state="ready").tasks
            if delayed := [task.task_id for task in ready if task.task_id in released]:
                self._store.edit_tasks(delayed, delay_seconds=0)

    def _work(self, agents: dict[str, Any], landing: dict[str, Any]) -> None:
        if "program" not in agents:
            agents = {"command": shlex.join(["sh", "-e", str(self._scripts / "agent")]), **agents}
        store_env = {"TESSERA_STORE": self._project.env["TESSERA_STORE"]}
        spec = self._spec(agents, landing)
        say = self._messages.append
        with (
            mock.patch.dict(os.environ, self._project.env, clear=True),
            agent_worker(
                spec, self._store, store_env, say, real_runtime(), self._reporter, breaker=None
            ) as worker,
        ):
            self._run(worker, Phase.WORKING)

    def _land(self, landing: dict[str, Any]) -> None:
        with mock.patch.dict(os.environ, self._project.env, clear=True):
            spec = self._spec(None, landing)
            self._run(
                lander.create_worker(
                    spec, self._store, self._messages.append, real_runtime(), self._reporter, True
                ),
                Phase.LANDING,
            )

    def _spec(self, agents: dict[str, Any] | None, landing: dict[str, Any]) -> WorkerSpec:
        fields = {"name": "worker", "repository": str(self.checkout), "queues": [QUEUE]}
        fields |= {"sandbox": self.sandbox, **self.sections}
        return msgspec.convert(
            {**fields, "agents": agents, "landing": LANDING | landing, "workspace": self.workspace},
            WorkerSpec,
        )

    def _run(self, worker: Worker, phase: Phase) -> None:
        for _ in range(ATTEMPTS_MAX):
            if not self._has_claimable(phase):
                return
            worker.run_once()
        raise AssertionError(f"still {phase} after {ATTEMPTS_MAX} attempts: {self._messages}")

    def _has_claimable(self, phase: Phase) -> bool:
        """Return True if a task is ready, unless an attempt during this call has released it."""
        return bool(self._ready(phase) - self._reporter.released)

    def _ready(self, phase: Phase) -> set[str]:
        """Return the ids of the ready tasks for the agent, or for the lander."""
        store = self._store
        own, of_workflows = (
            {task.task_id for task in store.find_tasks(queue=queue, state="ready").tasks} for queue in QUEUES
        )
        landing = {
            each.task.task_id for each in all_changes(store, QUEUE, phase=Phase.LANDING, unfinished=True)
        }
        return (own & landing) | of_workflows if phase is Phase.LANDING else own - landing


class Reporter(Log):
    """Prints each attempt's outcome, which pytest shows if the test fails."""

    def __init__(self) -> None:
        self.released: set[str] = set()

    def settled(self, report: Report) -> None:
        if report.word == "released":
            self.released.add(report.lease.task_id)
        sys.stdout.write(f"{report.lease.task_id} {report.word} {report.why}\n")

    def watch(self, handler: Handler, *, is_agent: bool) -> Handler:
        return handler
