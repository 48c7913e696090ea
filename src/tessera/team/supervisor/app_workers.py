"""The Python app that `tessera up --app` runs beside the agents, and the workflow that it starts.

An *app* is a `tessera.App` of durable task functions. Before a workflow continues, its recorded steps are
*replayed* read-only, to check that they still match the code.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from typing import Any, Final

import msgspec

from tessera.core.error_causes import NO_ERROR
from tessera.core.errors import InvalidRequest
from tessera.core.names import CLEANUP_PREFIX, STOP_MARK
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED_STATES
from tessera.core.system.child_process import SupervisedProcess
from tessera.core.system.disk_writes import atomic_write
from tessera.durable import App, Task
from tessera.durable.deploying.dry_run import DryRun, ReadOnlyTransport, unfinished
from tessera.library import Tessera
from tessera.monitoring.triage.models import FoundTask
from tessera.repository.git.checkout import Checkout
from tessera.team.agents.launching.programs import TESSERA

REPLAY_SECONDS: Final = 30


class AppWorkers:
    """An app's worker process, and optionally one run of a workflow. The team stops when that has ended.

    A file names the run until its result has been shown, so the same command continues it after a crash.
    """

    def __init__(
        self, address: str, app: App, task: Task[..., Any] | None, brief: Any, checkout: Checkout
    ) -> None:
        """`address` is for `tessera work`. Raise `InvalidValue` unless `brief` has the task's arguments."""
        self.task = task
        self.task_id = ""
        self._address = address
        self._app = app
        self._arguments = task._declaration.parameters.arguments(brief) if task else {}
        call = hashlib.sha256(msgspec.json.encode([task and task.name, brief], order="sorted"))
        self._file = checkout.control_path(f"workflow.{call.hexdigest()[:16]}")

    def process(self, name: str, env: Mapping[str, str], runtime: Runtime) -> SupervisedProcess:
        """Return the process of the worker `name`. Raise `InvalidRequest` if the app has another store."""
        if (
            self._app._connection.given is not None
            and self._app.location != App(env["TESSERA_STORE"]).location
        ):
            raise InvalidRequest(
                f"{self._address} uses {self._app.location}, which is not the team's store: remove the"
                " store from `tessera.App(...)`, or pass it as --store"
            )
        return SupervisedProcess(
            name,
            (*TESSERA, "work", self._address, "--worker", name, "--quiet", "--grace", "20"),
            env,
            runtime,
        )

    def start(self, store: Tessera, say: Callable[[str], object], runtime: Runtime) -> list[str]:
        """Create and return the app's queues. Start the workflow, or continue it. A dead one is retried.

        Raise `InvalidRequest` if the app's code no longer fits an unfinished workflow.
        """
        with self._app.using(store):
            self._app.setup()
            if self.task is not None:
                if not self._file.exists():
                    with atomic_write(self._file) as file:
                        file.write(runtime.new_id("t_").encode())
                self.task_id = self._file.read_text()
                if self.task.options(task_id=self.task_id).enqueue(**self._arguments).state() == "dead":
                    dead = store.task(self.task_id, follow=True).task_id
                    self._replay(store, store.find_tasks(id_prefix=dead, limit=1).tasks, say)
                    store.requeue(dead)
        self._replay(store, unfinished(store, self._app.queues), say)
        if self.task is not None:
            say(f"running {self.task.name} as the task {store.task(self.task_id, follow=True).task_id}")
        else:
            say(f"waiting for these tasks to be enqueued or scheduled: {', '.join(self._app.tasks)}")
        return self._app.queues

    def has_ended(self, store: Tessera) -> bool:
        """Return True if there is a workflow, and it has ended."""
        return bool(self.task_id) and store.task(self.task_id, follow=True).state in ENDED_STATES

    def report(self, store: Tessera, show: Callable[[str], object]) -> str | None:
        """Show the workflow's result as JSON. If it has none, return the reason and what to do."""
        task = store.task(self.task_id, follow=True)
        if task.state == "done":
            show(msgspec.json.encode(store.result(task.task_id, timeout=0)).decode())
        elif task.state != "cancelled":
            error = redact(task.last_error or NO_ERROR)
            problem = f"failed: {error}" if task.state == "dead" else "has not finished."
            has_changed = STOP_MARK in problem  # `CodeChanged` has its own advice
            again = "" if has_changed else "Run this command again to continue with its finished work. "
            return f"{task.kind} {problem}\n{again}To start afresh, first delete {self._file}" + (
                "" if task.state == "dead" else f" and cancel {task.task_id}"
            )
        self._file.unlink(missing_ok=True)
        return None if task.state == "done" else f"{task.kind} was cancelled: {task.cancel_reason}"

    def _replay(self, store: Tessera, tasks: Iterable[FoundTask], say: Callable[[str], object]) -> None:
        """Raise `InvalidRequest` if a task's calls have changed, or it would fail and cancel its children."""
        to_check = (each for each in tasks if not each.task_id.startswith(CLEANUP_PREFIX))
        read_only = Tessera(ReadOnlyTransport(store.door))
        with self._app.using(read_only), closing(DryRun(self._app, REPLAY_SECONDS)) as run:
            for problem in filter(None, map(run.check, to_check)):
                task = store.task(problem.task_id)
                has_unfinished_children = any(
                    store.task(each, follow=True).state not in ENDED_STATES for each in task.children
                )
                if problem.code == "not_checked":
                    say(f"warning: could not check {task.task_id} against the current code: {problem.reason}")
                elif problem.code == "code_changed" or (
                    has_unfinished_children and problem.code != "unknown_task"
                ):
                    steps = (
                        []
                        if task.state == "dead"
                        else [f"run `tessera tasks cancel {task.task_id} --reason REASON`"]
                    )
                    steps += [f"delete {self._file}"] if self.task else []
                    raise InvalidRequest(
                        f"{task.kind} ({task.task_id}) cannot continue with this code: {problem.reason}\n"
                        "No agent was started, and nothing was cancelled. Choose one:\n"
                        f"- Undo the edit.\n- {problem.next_step}\n- To start afresh, {' and '.join(steps)}"
                    )
