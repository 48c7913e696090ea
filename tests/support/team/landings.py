"""Finished branches without agents, a lander that runs in the test's process, and a shared remote."""

from __future__ import annotations

import base64
import json
import subprocess
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import takewhile
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec

from tessera.changes.change import Ending, Phase, Work
from tessera.changes.events import Submitted
from tessera.changes.lookups import all_changes
from tessera.core.runtime import real_runtime
from tessera.landing.merging import turns
from tessera.landing.provenance import archive
from tessera.queue.models import TaskView
from tessera.repository import blockers
from tessera.repository.config import Landing, Provenance, Sandbox, Workspace
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.supervisor.lander import create_worker
from tests.support.team.project import LANDING, NO_SANDBOX, Project
from tests.system.agents.waiting import until

QUEUE = "fixes"


def finish(
    project: Project,
    branches: Mapping[str, Mapping[str, str | bytes]],
    base: str = "main",
    briefs: Mapping[str, Any] | None = None,
) -> None:
    """Submit one task per branch, as an agent's worker would. `branches` maps task ids to their files."""
    base = project.git("rev-parse", base)
    for (name, files), commit in zip(
        branches.items(), _commit_branches(project, branches, base), strict=True
    ):
        work = Work(f"tessera/{name}/1", commit, base)
        _submit(project, name, work, list(files), brief=briefs[name] if briefs else {})


def _commit_branches(
    project: Project, branches: Mapping[str, Mapping[str, str | bytes]], base: str
) -> list[str]:
    stream = b""
    for name, files in branches.items():
        header = f"commit refs/heads/tessera/{name}/1\ncommitter Ann <ann@example.org> 1700000000 +0000\n"
        stream += f"{header}data <<END\nDo {name}\nEND\nfrom {base}\n".encode()
        for file, content in files.items():
            data = content if isinstance(content, bytes) else f"{content}\n".encode()
            stream += f"M 644 inline {file}\ndata {len(data)}\n".encode() + data + b"\n"
    command = ["git", "fast-import", "--quiet"]
    subprocess.run(command, input=stream, cwd=project.path, env=project.env, check=True)
    return project.git("rev-parse", *(f"tessera/{name}/1" for name in branches)).split()


def finish_on_top(project: Project, name: str, earlier: str, files: Mapping[str, str]) -> None:
    """Submit a task whose branch includes that of its dependency, which has ended, as version 0.9 did."""
    below = submitted(project, earlier)
    includes = (*below.get("includes", ()), below["commit"])
    (commit,) = _commit_branches(project, {name: files}, below["commit"])
    work = Work(f"tessera/{name}/1", commit, below["base"], includes=includes)
    _submit(project, name, work, list(files), brief={}, depends_on=[earlier])


def _submit(project: Project, name: str, work: Work, files: list[str], **fields: Any) -> None:
    store = project.store
    store.define_queue(QUEUE, coding_agents=True)
    store.enqueue(queue=QUEUE, kind="code", task_id=name, title=f"Do {name}", priority=1, **fields)
    lease = store.claim(QUEUE, "agent")
    assert lease.task_id == name
    output = {"answer": "Done.", **msgspec.json.decode(msgspec.json.encode(work)), "files": files}
    store.advance_code_change(
        name, Submitted(work, lands=True), fencing_token=lease.fencing_token, output=output
    )


def landing_tasks(project: Project, state: str) -> list[TaskView]:
    """Return the tasks in this state whose branches wait for the lander, or are held by it."""
    found = all_changes(project.store, QUEUE, phase=Phase.LANDING, unfinished=True)
    return [each.task for each in found if each.task.state == state]


def independent(count: int) -> dict[str, dict[str, str]]:
    """Return branches for `finish` that each add their own file."""
    return {f"t{number:03}": {f"t{number:03}.txt": "text"} for number in range(count)}


@contextmanager
def lander(
    project: Project,
    publish: bool = False,
    workspace: Workspace | None = None,
    sandbox: Sandbox | None = None,
    **settings: Any,
) -> Iterator[list[str]]:
    """Run a lander with these `[landing]` settings in a thread. Yield the list of its messages."""
    messages: list[str] = []
    landing = Landing(**LANDING | {"into": "main", "batch": 8} | settings)
    spec = WorkerSpec(
        "lander",
        str(project.path),
        (QUEUE,),
        landing=landing,
        workspace=workspace or Workspace(),
        poll_seconds=0.05,
        sandbox=sandbox or Sandbox(**NO_SANDBOX),
        provenance=Provenance(publish),
    )

    def expects_more(_: turns.Turns, count: int) -> bool:
        """Make a batch wait for exactly the branches that are ready, however long their claims take."""
        found = all_changes(project.store, QUEUE, phase=Phase.LANDING, unfinished=True)
        tasks = [each.task for each in found]
        due = [task for task in tasks if task.state == "ready" and not task.not_before and not is_stopping]
        return len(due) + sum(task.state == "leased" and task.worker == spec.name for task in tasks) > count

    is_stopping = False
    with (
        mock.patch.multiple(turns, QUIET_SECONDS=600, GATHER_SECONDS_MAX=600),
        mock.patch.object(turns.Turns, "_expects_more", expects_more),
        ThreadPoolExecutor(1) as pool,
    ):
        worker = create_worker(spec, project.store, messages.append, real_runtime())
        running = pool.submit(worker.run)
        try:
            yield messages
        finally:
            is_stopping = True
            until(lambda: worker.stop() or running.done(), "the lander to stop")
            running.result()


def land(project: Project, **settings: Any) -> str:
    """Run a lander until every branch has left it, is parked, or is blocked. Return the lander's messages."""
    store = project.store
    waiting = landing_tasks(project, "ready")
    attempts = {task.task_id: task.attempts for task in waiting}
    if delayed := [task.task_id for task in waiting if task.not_before]:
        store.edit_tasks(delayed, delay_seconds=0)

    def is_idle() -> bool:
        found = all_changes(store, QUEUE, phase=Phase.LANDING, unfinished=True)
        active = [each.task for each in found if each.task.state in ("ready", "leased")]
        blocked = {question.task_id for question in blockers.open_questions(store, QUEUE)}
        return all(
            task.state == "ready"
            and task.task_id in blocked
            and task.attempts > attempts.get(task.task_id, 0)
            for task in active
        )

    with lander(project, **settings) as messages:
        until(is_idle, "the lander to finish")
    return "\n".join(messages)


def outcome(project: Project, name: str, number: int = 0) -> dict[str, Any]:
    """Return what the lander has made of a change's round `number`, or {} if that is still open.

    That is the task's result if it was delivered. Otherwise it has `why`, and `sent_back` or `rejected`.
    """
    found = project.store.code_change(name)
    if found.change.round > number:
        (why,) = (each.why for each in found.rounds if each.number == number)
        return {"landed": None, "sent_back": True, "why": why}
    if found.change.round < number or not found.has_ended:
        return {}
    if found.change.ending is Ending.REJECTED:
        return {"landed": None, "rejected": True, "why": found.task.cancel_reason}
    output = project.outputs(found.task.task_id)[-1]
    assert isinstance(output, dict), output
    return output


def submitted(project: Project, name: str, number: int = 0) -> dict[str, Any]:
    """Return the agent's output in a change's round `number`."""
    (output,) = (each.output for each in project.store.code_change(name).rounds if each.number == number)
    assert isinstance(output, dict), output
    return output


def problem(project: Project, name: str) -> str:
    """Return the open question of a blocked landing, after checking that no failure was counted."""
    task = project.store.task(name)
    assert (task.state, task.failures) == ("ready", 0)
    questions = blockers.open_questions(project.store, QUEUE)
    (question,) = (question for question in questions if question.task_id == task.task_id)
    return question.question


def files(project: Project, *git_options: str) -> set[str]:
    """Return the names of the files on `main`, apart from those that every project has."""
    return set(project.git(*git_options, "ls-tree", "--name-only", "main").split()) - {"README", "user"}


def predicates(project: Project, revision: str = "main") -> list[dict[str, Any]]:
    """Return the predicates of a commit's statements, read without Tessera's code."""
    commit = project.git("rev-parse", revision)
    paths = [path for path in project.files(archive.REF) if commit in path and path.endswith(".json")]
    envelopes = (json.loads(project.git("show", f"{archive.REF}:{path}")) for path in paths)
    return [json.loads(base64.b64decode(envelope["payload"]))["predicate"] for envelope in envelopes]


class RecordedCheck:
    """A check command that records which trees it ran on, and which of them passed."""

    def __init__(self, directory: Path, test: str = "true") -> None:
        self._runs = directory / "check.runs"
        self._passed = directory / "check.passed"
        self._runs.write_text("")
        self._passed.write_text("")
        self.command = (
            f"tree=$(git write-tree); echo $tree >> {self._runs}; ({test}) && echo $tree >> {self._passed}"
        )

    @property
    def runs(self) -> int:
        """The number of runs that have started."""
        return len(self._runs.read_text().split())

    def assert_only_passed_trees(self, project: Project, *git_options: str, since: str) -> None:
        """Assert that every commit to which `main` has moved after the commit `since` passed the check.

        The colleague's commits are exempt.
        """
        log = project.git(*git_options, "log", "--walk-reflogs", "--format=%H %T %s", "main")
        moves = [line.split(" ", 2) for line in log.splitlines()]
        later = takewhile(lambda move: move[0] != since, moves)
        trees = {tree for _, tree, subject in later if not subject.startswith("Colleague")}
        assert trees
        assert trees <= set(self._passed.read_text().split())


class SharedRemote:
    """A bare repository that is the project's `origin`, and a colleague's clone of it."""

    def __init__(self, project: Project, directory: Path) -> None:
        self._project = project
        self.path = directory / "remote.git"
        self.colleague = directory / "colleague"
        self.options = ("-C", str(self.path))
        project.git("init", "--quiet", "--bare", "--initial-branch=main", str(self.path))
        self.git("config", "core.logAllRefUpdates", "true")
        project.git("remote", "add", "origin", str(self.path))
        project.git("push", "--quiet", "--set-upstream", "origin", "main")
        project.git("clone", "--quiet", str(self.path), str(self.colleague))

    def git(self, *args: str) -> str:
        """Run git in the remote, and return its output."""
        return self._project.git(*self.options, *args)

    def head(self) -> str:
        """Return the commit of the remote's `main`."""
        return self.git("rev-parse", "main")

    def files(self) -> set[str]:
        """Return the names of the files on the remote's `main`, as `files` does."""
        return files(self._project, *self.options)

    def push_command(self, name: str, text: str = "colleague") -> str:
        """Return a shell command with which the colleague commits and pushes a file."""
        return (
            f"(cd {self.colleague} && git fetch -q && git reset -q --hard origin/main"
            f" && echo {text} > {name} && git add {name}"
            f" && git commit -q -m 'Colleague adds {name}' && git push -q)"
        )

    def push(self, name: str, text: str = "colleague") -> str:
        """Commit and push a file as the colleague. Return the commit."""
        assert self.try_push(name, text)
        return self.head()

    def try_push(self, name: str, text: str = "colleague") -> bool:
        """Commit and push a file as the colleague. Return False if another push came first."""
        command = self.push_command(name, text)
        return subprocess.run(command, shell=True, env=self._project.env, check=False).returncode == 0

    def hook(self, name: str, script: str) -> Path:
        """Install a hook in the remote, and return its path."""
        hook = self.path / "hooks" / name
        hook.write_text(f"#!/bin/sh\n{script}\n")
        hook.chmod(0o700)
        return hook
