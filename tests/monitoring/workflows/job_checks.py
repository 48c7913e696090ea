"""Checks of the job queries that every storage engine must pass."""

from __future__ import annotations

from typing import Any

from tessera.access.grants import OWNER, Caller
from tessera.core.task_addresses import origin_of
from tessera.monitoring.workflows.job_list import AskJobs, list_jobs
from tessera.monitoring.workflows.job_page import AskJob, JobPage, job_page
from tessera.team.lead import new_tasks
from tests.monitoring.workflows.workflow_queries import read, workflow
from tests.support.harness import StoreHarness

LEAD = "pc.api-claude-1"
HELPER = "pc.api-codex-1"


def delegate(harness: StoreHarness, text: str, held: Any = None, conversation: str = "c", **more: Any) -> str:
    """Add the task that the tool `delegate` would, with its text as its id."""
    origin = origin_of(held.task_id if held else conversation)
    fields = new_tasks.task_fields(harness.store, text, held.worker if held else LEAD, origin, held)
    return harness.store.enqueue(task_id=text, **{"queue": "q", **fields, **more})


def outline(store: Any, task_id: str, **options: Any) -> list[tuple[int, str, str]]:
    """Return the depth, title and stage of each listed task of a job."""
    (job,) = store.team_jobs(task_id, **options).jobs
    return [(task.depth, task.title, task.stage) for task in job.tasks]


def page(harness: StoreHarness, task_id: str, messages: int = 100, caller: Caller = OWNER) -> JobPage:
    """Load what a job's page shows."""
    return read(harness, job_page, AskJob(workflow(harness, task_id, caller), 100, messages), caller)


def check_a_job_is_read_from_each_task(harness: StoreHarness) -> None:
    """A held task has parts to the third level, and their conversation is in order."""
    store = harness.store
    harness.queue("q", lease_seconds=600, heartbeat_seconds=200)
    harness.enqueue(task_id="whole", title="whole")
    leases = [harness.claim(worker=LEAD)]
    for text, worker in (("one", HELPER), ("two", LEAD), ("three", HELPER)):
        delegate(harness, text, leases[-1])
        leases.append(harness.claim(worker=worker))
    store.note("Hurry", "three", worker=LEAD)
    harness.ok(leases[-1], "All **good**")

    for task_id in ("whole", "one", "two", "three"):
        tree = [(0, "whole", "working"), (1, "one", "working"), (2, "two", "working"), (3, "three", "done")]
        assert outline(store, task_id) == tree
    (job,) = store.team_jobs().jobs
    assert (job.task_id, job.lead, job.cost_usd, job.unmeasured) == ("whole", "claude-1", None, 4)
    assert job.tasks[0].note == "Waits for 1 of 1 delegated parts"
    assert [(each.author, each.verb, each.text) for each in page(harness, "two").messages[1:]] == [
        ("claude-1", "delegated", "one"),
        ("codex-1", "delegated", "two"),
        ("claude-1", "delegated", "three"),
        ("claude-1", "wrote about", "Hurry"),
        ("codex-1", "finished", "All **good**"),
    ]

    harness.store.ask("two", leases[2].fencing_token, "Which one?")
    jobs = read(harness, list_jobs, AskJobs(waiting=5, latest=5), OWNER)
    assert ([(job.task_id, job.needs) for job in jobs.waiting], jobs.latest) == (
        [("whole", {"answer": 1})],
        [],
    )
