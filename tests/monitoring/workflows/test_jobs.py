"""The tree of a lead's delegated tasks."""

from __future__ import annotations

from pathlib import Path

import pytest

import tessera
from tessera.access.grants import Caller
from tessera.core.task_addresses import ORIGIN, origin_of
from tessera.monitoring.workflows import members
from tessera.testing import World
from tests.monitoring.workflows.job_checks import (
    HELPER,
    LEAD,
    check_a_job_is_read_from_each_task,
    delegate,
    outline,
    page,
)
from tests.monitoring.workflows.workflow_queries import workflow
from tests.support.harness import StoreHarness
from tests.support.refusals import refused
from tests.support.team_store import SampleTeam


def test_a_job_is_read_from_each_task(harness: StoreHarness) -> None:
    check_a_job_is_read_from_each_task(harness)


@pytest.mark.external
def test_a_job_is_read_on_postgres(dsn: str) -> None:
    with tessera.open(dsn) as store:
        check_a_job_is_read_from_each_task(StoreHarness(World(), Path(), store))


def test_each_conversation_is_one_job(harness: StoreHarness) -> None:
    store = harness.store
    plain = harness.enqueue()
    for number in range(7):
        delegate(harness, f"first{number}", conversation=str(number))
        delegate(harness, f"second{number}", conversation=str(number))

    assert [job.task_id for job in store.team_jobs().jobs] == [f"first{n}" for n in (6, 5, 4, 3, 2)]
    assert outline(store, "second0") == [(0, "first0", "queued"), (0, "second0", "queued")]
    assert store.team_jobs(plain).jobs == []
    refused(harness, "not_found", store.team_jobs, "missing")
    refused(harness, "invalid_request", store.team_jobs, limit=0)
    refused(harness, "forbidden", harness.key(queues=["other"]).team_jobs, plain)


def test_retries_appear_once_with_all_their_costs(harness: StoreHarness) -> None:
    store = harness.store
    harness.queue("q", max_attempts=1)
    harness.enqueue(task_id="whole", title="whole")
    held = harness.claim(worker=LEAD)
    delegate(harness, "part", held)
    for lease in (harness.claim(worker=HELPER), held):
        store.record_steps(lease.task_id, lease.fencing_token, [{"key": "s", "name": "s", "cost_usd": 1.0}])
        harness.fail(lease)
    retries = store.requeue_tasks(["whole", "part"]).requeued

    for task_id in (*retries, *retries.values()):
        (job,) = store.team_jobs(task_id).jobs
        assert [(each.task_id, each.parent_id, each.cost_usd) for each in job.tasks] == [
            (retries["whole"], None, 1.0),
            (retries["part"], retries["whole"], 1.0),
        ]
    assert [(job.cost_usd, job.unmeasured) for job in store.team_jobs().jobs] == [(2.0, 0)]


def spend(harness, lease, dollars):
    harness.store.record_steps(
        lease.task_id, lease.fencing_token, [{"key": "s", "name": "s", "cost_usd": dollars}]
    )


def test_the_total_includes_children_that_a_restart_has_discarded(harness):
    store = harness.store
    harness.queue("q", max_attempts=1)
    delegate(harness, "part")
    lease = harness.claim(worker=HELPER)
    store.split("part", lease.fencing_token, [{"brief": {}}])
    child = harness.claim()
    spend(harness, child, 10.0)
    store.submit(child.task_id, child.fencing_token, 1, "child")
    harness.fail(harness.claim(worker=HELPER))
    store.requeue("part", from_scratch=True)
    spend(harness, harness.claim(worker=HELPER), 1.0)

    assert [job.cost_usd for job in store.team_jobs().jobs] == [11.0]


def test_a_recorded_zero_is_a_cost(harness):
    delegate(harness, "free")
    lease = harness.claim(worker=HELPER)
    assert [job.cost_usd for job in harness.store.team_jobs().jobs] == [None]

    harness.store.register_job("free", lease.fencing_token, "call", model="local")
    harness.store.update_job("call", status="completed", cost_usd=0.0)

    (job,) = harness.store.team_jobs().jobs
    assert (job.cost_usd, job.tasks[0].cost_usd, job.unmeasured) == (0.0, 0.0, 0)


def test_a_held_task_is_found_behind_a_backlog(
    harness: StoreHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(members, "CANDIDATES_MAX", 2)
    held = harness.leased(task_id="whole", title="whole", priority=1)
    for _ in range(5):
        harness.enqueue()
    delegate(harness, "part", held)
    assert outline(harness.store, "part") == [(0, "whole", "working"), (1, "part", "queued")]
    harness.ok(harness.claim(worker=HELPER))
    harness.ok(held)

    assert outline(harness.store, "part") == [(0, "whole", "done"), (1, "part", "done")]


def test_a_short_list_has_the_urgent_tasks_and_those_above_them(harness: StoreHarness) -> None:
    store = harness.store
    for text in ("finished", "whole"):
        delegate(harness, text)
    harness.ok(harness.claim(worker=HELPER))
    delegate(harness, "part", harness.claim(worker=HELPER))
    lease = harness.claim(worker=LEAD)
    store.ask(lease.task_id, lease.fencing_token, "Which one?")

    (job,) = store.team_jobs(limit=1).jobs
    assert [task.task_id for task in job.tasks] == ["whole", "part"]
    assert job.tasks[1].question.question == "Which one?"
    assert job.counts == {"needs-you": 1, "working": 1, "done": 1}
    assert outline(store, "finished", limit=1) == [(0, "finished", "done")]
    assert (len(page(harness, "part", 2).messages), page(harness, "part", 2).has_earlier) == (2, True)


def test_a_key_sees_only_its_queues(harness: StoreHarness) -> None:
    delegate(harness, "open")
    delegate(harness, "secret", queue=harness.queue("secret"))
    delegate(harness, "elsewhere", conversation="other", queue="secret")
    delegate(harness, "also")

    (job,) = harness.key(queues=["q"]).team_jobs().jobs
    assert ([task.title for task in job.tasks], job.is_truncated) == (["open", "also"], True)
    assert "secret" not in str(page(harness, "open", caller=Caller(queues=frozenset({"q"}))))
    assert harness.key(queues=["q"], kinds=["other"]).team_jobs().jobs == []


def test_a_change_is_one_task_that_is_not_done_until_it_lands(harness: StoreHarness) -> None:
    workers = SampleTeam(harness.store, "work")
    delegate(harness, "change", queue="work", kind="code")
    workers.send_back(workers.start("change"), "The check failed")
    assert outline(harness.store, "change") == [(0, "change", "queued")]
    workers.finish(workers.start("change"))

    assert outline(harness.key(queues=["work"]), "change") == [(0, "change", "checking")]


def test_agents_with_one_short_name_keep_their_full_names(harness: StoreHarness) -> None:
    delegate(harness, "a")
    harness.claim(worker="other.api-claude-1")

    (job,) = harness.store.team_jobs().jobs
    assert (job.lead, job.tasks[0].agent) == (LEAD, "other.api-claude-1")


def test_each_started_agent_is_named_after_its_task(harness: StoreHarness) -> None:
    store = harness.store
    worker = "claude-1@vm:/src/api"
    first, second, third = (f"delegated-{ending}" for ending in ("0aaaa", "0bbbb", "0cccc"))

    def agents() -> list[str]:
        return [task.agent for task in store.team_jobs(second).jobs[0].tasks]

    harness.queue("q", max_attempts=1)
    delegate(harness, first)
    delegate(harness, second, priority=1)
    harness.ok(harness.claim(worker=worker))
    assert agents() == ["", "claude#bbbb"]
    harness.fail(harness.claim(worker=worker))
    delegate(harness, third)
    harness.claim(worker="gpt-5@vm:/src/api")

    assert agents() == ["claude#aaaa", "claude#bbbb", "gpt-5#cccc"]
    assert {(each.title, each.author) for each in page(harness, second).messages} == {
        *((title, "claude-1") for title in (first, second, third)),
        (first, "claude#aaaa"),
        (second, "claude#bbbb"),
    }
    assert [each.task_id for each in store.find_tasks(worker="claude#bbbb").tasks] == [second]

    store.requeue_tasks([first])
    harness.ok(harness.claim(worker=worker))
    assert agents()[0] == "claude-1 (started)"  # outside the team's queue, but still not the lead's name


def test_labels_that_form_a_cycle_still_give_a_tree(harness: StoreHarness) -> None:
    for own, other in ("ab", "ba", "cc"):
        harness.leased(task_id=own, labels={ORIGIN: origin_of(other)})

    assert sorted(len(each.ancestors) for each in workflow(harness, "a").members) == [0, 1]
    assert len(outline(harness.store, "c")) == 1
