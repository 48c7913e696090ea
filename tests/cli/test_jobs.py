"""`jobs register`, `jobs update`, `jobs list`."""

from __future__ import annotations

from typing import get_args

import pytest

from tessera.cli.leases import jobs
from tessera.features.queue.models import JobStatus


@pytest.fixture
def leased(store, enqueue) -> str:
    """A task of `q` that is leased under token 1."""
    task_id = enqueue()
    store.define_queue("q", heartbeat_seconds=600)
    assert store.claim("q", "w1") is not None
    return task_id


def test_register_prints_the_job_as_json(cli, leased) -> None:
    """A new job is queued with no usage or cost, and registering it again returns it unchanged."""
    job = cli.json("jobs", "register", leased, "1", "resp_1", "--model", "muse")

    assert (job["job_id"], job["task_id"], job["fencing_token"]) == ("resp_1", leased, 1)
    assert (job["model"], job["status"], job["usage"], job["cost_usd"]) == ("muse", "queued", {}, None)
    assert cli.json("jobs", "register", leased, "1", "resp_1", "--model", "muse") == job
    other = cli("jobs", "register", leased, "1", "resp_1", "--model", "other", code=1)
    assert other.stderr.startswith("error: idempotency_conflict: ")


def test_register_needs_the_live_lease_and_a_model(cli, leased) -> None:
    """A wrong token is `stale_lease`, and a missing model is a usage error."""
    rejected = cli("jobs", "register", leased, "2", "resp_1", "--model", "muse", code=1)

    assert rejected.stderr.startswith("error: stale_lease: ")
    assert "Missing option '--model'" in cli("jobs", "register", leased, "1", "resp_1", code=2).stderr


def test_update_applies_every_option(cli, store, leased, tmp_path) -> None:
    """Status, usage and cost can each be updated without changing the others."""
    store.register_job(leased, 1, "resp_1", "muse")
    (tmp_path / "usage.json").write_text('{"tokens": 3}')

    cli("jobs", "update", "resp_1", "--status", "in_progress")
    cli("jobs", "update", "resp_1", "--usage", "@usage.json")
    job = cli.json("jobs", "update", "resp_1", "--cost-usd", "0.25")

    assert (job["status"], job["usage"], job["cost_usd"]) == ("in_progress", {"tokens": 3}, 0.25)
    assert cli.json("jobs", "update", "resp_1", "--cost-usd", "0")["cost_usd"] == 0
    assert " 0.00014 " in cli("jobs", "update", "resp_1", "--cost-usd", str(0.00014000000000000001)).stdout


@pytest.mark.parametrize(
    "options",
    [
        [], ["--status", "cancel_requested"], ["--status", "done"], ["--usage", "{"], ["--cost-usd", "nan"],
        ["--cost-usd", "inf"], ["--cost-usd", "-0.01"], ["--cost-usd", "much"],
    ],
    ids=" ".join,
)  # fmt: skip
def test_invalid_update_options_are_usage_errors(cli, store, leased, options) -> None:
    """No option, an unknown status, invalid JSON and an invalid cost are usage errors."""
    job = store.register_job(leased, 1, "resp_1", "muse")

    cli("jobs", "update", "resp_1", *options, code=2)

    assert store.jobs().jobs == [job]


def test_store_rejects_invalid_updates(cli, store, leased) -> None:
    """The store rejects non-object usage, a job that has ended and an unknown job."""
    store.register_job(leased, 1, "resp_1", "muse")
    assert cli("jobs", "update", "resp_1", "--usage", "[]", code=1).stderr.startswith("error: invalid_req")
    cli("jobs", "update", "resp_1", "--status", "completed")

    late = cli("jobs", "update", "resp_1", "--status", "failed", code=1)

    assert late.stderr.startswith("error: invalid_state: ")
    unknown = cli("jobs", "update", "absent", "--status", "failed", code=1)
    assert unknown.stderr.startswith("error: not_found: ")


def test_a_cancelled_job_fails_its_task(cli, store, leased) -> None:
    """Cancelling a job while its lease is live fails the attempt."""
    store.register_job(leased, 1, "resp_1", "muse")

    assert "cancelled" in cli("jobs", "update", "resp_1", "--status", "cancelled").stdout
    task = cli.json("tasks", "show", leased)
    assert (task["state"], task["failures"]) == ("ready", 1)


def test_job_list_is_paginated(cli, store, enqueue, leased) -> None:
    """Jobs can be paged for one task or for all, in JSON and as a table."""
    other = enqueue()
    assert store.claim("q", "w2") is not None
    for n, task_id in enumerate([leased, leased, other]):
        store.register_job(task_id, 1, f"resp_{n}", "muse")

    page = cli.json("jobs", "list", "--limit", "2")
    rest = cli.json("jobs", "list", "--after", page["next"])

    assert [job["job_id"] for job in page["jobs"]] == ["resp_0", "resp_1"]
    assert ([job["job_id"] for job in rest["jobs"]], rest["next"]) == (["resp_2"], None)
    assert [job["job_id"] for job in cli.json("jobs", "list", other)["jobs"]] == ["resp_2"]
    text = cli("jobs", "list", "--limit", "1")
    assert "resp_0" in text.stdout
    assert text.stderr == "More: --after resp_0\n"
    assert cli("jobs", "list", "--after", "resp_2").stdout == "No matching jobs.\n"
    assert cli("jobs", "list", "absent", code=1).stderr.startswith("error: not_found: ")


def test_status_choices_match_the_store() -> None:
    """`--status` accepts exactly the statuses that the store does."""
    assert get_args(JobStatus) == jobs.STATUSES
