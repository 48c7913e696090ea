"""The list of jobs: which come first, how it is paged, and how much it reads."""

from __future__ import annotations

from typing import Any

import pytest

from tessera.access.grants import OWNER, Caller
from tessera.changes import steering
from tessera.monitoring.workflows import job_list, latest_jobs
from tessera.monitoring.workflows.job_list import AskJobs, Jobs, list_jobs
from tests.monitoring.workflows.job_checks import HELPER, LEAD, delegate, page
from tests.monitoring.workflows.workflow_queries import read
from tests.support.harness import StoreHarness


def listed(harness: StoreHarness, caller: Caller = OWNER, **fields: Any) -> Jobs:
    return read(harness, list_jobs, AskJobs(**{"waiting": 2, "latest": 2} | fields), caller)


def ask(harness: StoreHarness, worker: str = HELPER) -> None:
    lease = harness.claim(worker=worker)
    harness.store.ask(lease.task_id, lease.fencing_token, "Which one?")


def test_every_job_is_on_exactly_one_page(harness: StoreHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(latest_jobs, "SEARCHED_MAX", 3)
    monkeypatch.setattr(job_list, "SEARCHES_MAX", 2)
    for number in range(3):
        delegate(harness, f"asking{number}", conversation=f"asking{number}")
        ask(harness)
    for turn in "ab":  # the tasks of each job are far apart
        for number in range(5):
            delegate(harness, f"{turn}{number}", conversation=str(number))
    for number in range(9):
        delegate(harness, f"long{number}", conversation="long")

    first = jobs = listed(harness)
    others = list(first.latest)
    while jobs.next_before:
        jobs = listed(harness, before=jobs.next_before)
        others += jobs.latest
    rest = listed(harness, skip=first.next_skip)
    assert [job.task_id for job in others] == ["long0", "a4", "a3", "a2", "a1", "a0"]
    assert [job.task_id for job in first.waiting + rest.waiting] == ["asking0", "asking1", "asking2"]
    assert (first.waiting_count, rest.next_skip) == (3, None)


def test_a_job_whose_parts_need_the_user_is_listed_once(harness: StoreHarness) -> None:
    delegate(harness, "whole")
    held = harness.claim(worker=HELPER)
    delegate(harness, "part", held)
    ask(harness, LEAD)
    assert ([job.task_id for job in listed(harness).waiting], listed(harness).latest) == (["whole"], [])

    harness.store.ask("whole", held.fencing_token, "And this?")
    jobs = listed(harness)
    assert ([job.needs for job in jobs.waiting], jobs.waiting_count) == ([{"answer": 2}], 1)
    assert listed(harness, Caller(queues=frozenset({"other"}))) == Jobs([], 0, False, None, [], None)


def test_a_failure_needs_the_user_until_it_is_retried_or_dismissed(harness: StoreHarness) -> None:
    store = harness.store
    harness.queue("q", max_attempts=1)
    for name in ("retried", "dismissed"):
        delegate(harness, name, conversation=name)
        harness.fail(harness.claim(worker=HELPER))
    assert [job.needs for job in listed(harness).waiting] == [{"retry": 1}] * 2

    store.dismiss_tasks(["dismissed"])
    steering.retry(store, "retried", "Try the other API.", "operator")
    assert (listed(harness).waiting, len(listed(harness).latest)) == ([], 2)
    assert [note.text for note in store.handover(harness.claim().task_id).notes] == ["Try the other API."]


def test_only_the_jobs_of_one_page_are_read(harness: StoreHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    for number in range(30):
        delegate(harness, f"task{number}", conversation=str(number))
    reads = []
    workflow = latest_jobs.workflow
    monkeypatch.setattr(latest_jobs, "workflow", lambda *given: reads.append(given) or workflow(*given))

    listed(harness, before=listed(harness).next_before)
    assert len(reads) == 2 * 3  # one more than a page has, to learn whether another page follows


def test_the_short_answer_of_a_large_change_is_shown(harness: StoreHarness) -> None:
    delegate(harness, "large")
    harness.ok(harness.claim(worker=HELPER), {"answer": 'Adds "tables".', "diff": "+line\n" * 40_000})

    assert page(harness, "large").messages[-1].text == 'Adds "tables".'
