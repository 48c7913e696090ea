"""Run repository chores with a swarm of agents, using effect classes to protect the repository.

Each chore consists of three tasks, each depending on the previous one:

    survey   read            find the affected files
    patch    write-internal  edit them in a worktree and submit the diff
    merge    write-repo      request approval, then commit to main

The scout's API key allows only `read`, so the scout cannot claim a task that changes anything, regardless of
its prompt. The merger can commit but cannot approve its own merge. That requires the maintainer's key.
"""

from __future__ import annotations

import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import tessera
from examples.coding_swarm.chores import CHORES, commit_diff, git, make_diff, new_repository, survey
from examples.serving import serving
from tessera.errors import Forbidden, ScopeDenied
from tessera.library import Tessera
from tessera.models import Lease, TaskView
from tessera.worker import Context, Park, Worker

QUEUE = "chores"
QUESTION = {"type": "object", "properties": {"merge": {"type": "boolean"}}, "required": ["merge"]}


def plan(owner: Tessera) -> None:
    """Enqueue three tasks per chore. Chores run in sequence so that each diff applies to current code."""
    owner.define_queue(QUEUE, heartbeat_seconds=10, backoff_base_seconds=0)
    before: list[str] = []
    for chore in CHORES:
        ids = {step: f"{chore}:{step}" for step in ("survey", "patch", "merge")}
        task = {"queue": QUEUE, "brief": {"chore": chore}}
        owner.enqueue(task, kind="survey", task_id=ids["survey"], after=before)
        owner.enqueue(
            task,
            kind="patch",
            task_id=ids["patch"],
            effect_class="write-internal",
            after=[ids["survey"]],
        )
        owner.enqueue(
            task, kind="merge", task_id=ids["merge"], effect_class="write-repo", after=[ids["patch"]]
        )
        before = [ids["merge"]]


def keys(owner: Tessera) -> dict[str, str]:
    """Issue one least-privilege API key per role."""
    grants = {
        "scout": {"kinds": ["survey"], "effect_classes": ["read"]},
        "patcher": {"kinds": ["patch"], "effect_classes": ["write-internal"]},
        "merger": {"kinds": ["merge"], "effect_classes": ["write-repo"]},
        # Approving a write-repo task also requires the admin scope.
        "maintainer": {"kinds": ["merge"], "effect_classes": ["write-repo"], "scopes": ["admin"]},
    }
    return {name: owner.issue_key(name=name, queues=[QUEUE], **grant).key for name, grant in grants.items()}


def agents(repository: Path, clients_by_role: dict[str, Tessera]) -> list[Worker]:
    """Create one worker per role. If a handler raises, the attempt fails and the task is retried."""

    def find_files(lease: Lease, context: Context) -> Any:
        return {"files": survey(repository, lease.brief["chore"])}

    def patch(lease: Lease, context: Context) -> Any:
        [survey_result] = lease.dependencies
        return {"diff": make_diff(repository, lease.brief["chore"], survey_result.output["files"])}

    def merge(lease: Lease, context: Context) -> Any:
        [patch] = lease.dependencies
        if not lease.inputs:
            changed = patch.output["diff"].count("\n-") + patch.output["diff"].count("\n+")
            return Park(f"{lease.brief['chore']}: {changed} diff lines. Merge?", input_schema=QUESTION)
        if not lease.inputs[-1].input["merge"]:
            return {"commit": None}
        return {"commit": commit_diff(repository, lease.brief["chore"], patch.output["diff"])}

    workers = []
    for name, kind, handler in (
        ("scout", "survey", find_files),
        ("patcher", "patch", patch),
        ("merger", "merge", merge),
    ):
        workers.append(Worker(QUEUE, clients_by_role[name], name=name))
        workers[-1].handles(kind)(handler)
    return workers


def show_denied_operations(scout: Tessera, patcher: Tessera) -> None:
    """Show that an agent cannot exceed its key's permissions, even if a prompt tells it to try."""
    try:
        scout.claim(QUEUE, "scout", effect_classes=["write-repo"])
    except ScopeDenied as error:
        print(f"The scout cannot claim write tasks: {error}.")
    try:
        patcher.enqueue(queue=QUEUE, kind="patch", brief={}, effect_class="write-repo")
    except ScopeDenied as error:
        print(f"The patcher cannot enqueue write-repo tasks: {error}.")


def main(directory: Path) -> None:
    """Run all chores with one agent per role and a maintainer who approves the merges."""
    repository, path = new_repository(directory / "shop"), directory / "store.db"
    with tessera.open(str(path)) as owner:
        plan(owner)
        keys_by_role = keys(owner)
    with serving(path) as url, ExitStack() as clients:
        clients_by_role = {
            name: clients.enter_context(tessera.Client(url, key)) for name, key in keys_by_role.items()
        }
        maintainer = clients_by_role["maintainer"]
        show_denied_operations(clients_by_role["scout"], clients_by_role["patcher"])
        swarm = agents(repository, clients_by_role)
        while any(task.state not in ("done", "dead") for task in maintainer.tasks(QUEUE).tasks):
            reports = [worker.run_once() for worker in swarm]
            for task in maintainer.tasks(QUEUE, "waiting").tasks:
                if task.wait_reason == "input":
                    approve(maintainer, clients_by_role["merger"], task)
            assert any(reports), "no worker could claim a task"
    print(git(repository, "log", "--format=%s").strip())
    assert all(survey(repository, chore) == [] for chore in CHORES)


def approve(maintainer: Tessera, merger: Tessera, task: TaskView) -> None:
    """Approve a merge as the maintainer, after showing that the merger cannot approve it."""
    try:
        merger.resume(task.task_id, {"merge": True})
    except (Forbidden, ScopeDenied) as error:
        print(f"{task.park_reason} Self-approval rejected ({error.code}); the maintainer approves.")
    maintainer.resume(task.task_id, {"merge": True}, park=task.parks)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as home:
        main(Path(home))
