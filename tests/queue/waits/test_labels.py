"""Labels and their budgets, on each engine."""

from __future__ import annotations

from pathlib import Path

import pytest

import tessera
from tessera.core.limits import DAY_SECONDS
from tessera.core.paging import all_pages
from tessera.errors import Forbidden, InvalidRequest
from tessera.testing import World, temporary_store
from tests.queue.waits.family import Family
from tests.queue.waits.spending import lease_for, remove_tasks, spend
from tests.support.harness import StoreHarness
from tests.support.refusals import refused


def starts(family: Family, lease) -> bool:
    """Try to start a step, and wait for the budget if it is spent, as a worker does."""
    held = lease.task_id, lease.fencing_token
    if not (may_start := family.worker.start_step(*held).may_start):
        family.worker.update_waits(*held, suspend=True, await_budget=True)
    return may_start


def found(store, labels, **filters) -> list[str]:
    pages = all_pages(store.find_tasks, labels=labels, **filters)
    task_ids = [task.task_id for page in pages for task in page.tasks]
    assert store.count_tasks(labels=labels, **filters) == len(task_ids)
    return task_ids


def test_rejections(harness: StoreHarness) -> None:
    store = harness.store
    worker = harness.key()
    queue_admin = harness.key(scopes=["admin"], queues=["q"])
    refused(harness, "scope_denied", worker.define_budget, "tenant", usd=1)
    refused(harness, "scope_denied", worker.budgets)
    refused(harness, "forbidden", queue_admin.define_budget, "tenant", usd=1)
    refused(harness, "forbidden", queue_admin.budgets)
    refused(harness, "invalid_request", store.define_budget, "tenant", usd=1, per="week")
    refused(harness, "invalid_request", store.budgets, value="acme")
    refused(harness, "invalid_request", store.workflow_waits, "t", limit=0)
    refused(harness, "not_found", store.workflow_waits, "missing")
    refused(harness, "forbidden", harness.key(queues=["other"]).workflow_waits, harness.enqueue())
    too_much = dict.fromkeys("abcdefghi", "x"), dict.fromkeys("abc", "\u4e00" * 128)
    for labels in (
        *({"a": value} for value in ("", "x,b=y", "\0", "x" * 129, 1, None)),
        {"A": "x"},
        *too_much,
    ):
        with pytest.raises(InvalidRequest, match="labels"):
            harness.enqueue(labels=labels)
        with pytest.raises(InvalidRequest, match="labels"):
            store.find_tasks(labels=labels)


def test_every_derived_task_inherits_labels_and_each_run_is_listed_once(family: Family) -> None:
    store = family.store
    labels = {family.queue: "a"}
    family.lease = lease_for(family, "a")
    family.record("format")
    family.update(children=family.children(g="ab"), groups=["g"], suspend=True, needs_cleanup=True)
    store.cancel(family.id, "stop")
    assert len(found(store, labels, state="cancelled")) == 3
    assert family.claim("run").labels == labels  # the clean-up task

    undone = lease_for(family, "a").task_id
    store.cancel(undone, "by mistake")
    store.requeue_tasks([undone])
    successor = store.task(undone, follow=True).task_id
    rerun = store.rerun(family.id)
    store.define_queue(other := f"{family.queue}-other")
    store.edit_tasks([rerun], queue=other)
    assert found(store, labels, runs=True) == [rerun, successor, family.id]
    assert found(store, labels, queue=other) == [rerun]
    assert found(family.worker, labels, runs=True) == [successor, family.id]
    with pytest.raises(Forbidden):
        family.worker.budget(family.queue, "a")


@pytest.mark.costly
def test_the_rarest_label_drives_a_search_of_ten_thousand_children(family: Family) -> None:
    store = family.store
    lease = lease_for(family, "a")
    both = {family.queue: "a", "user": "ada"}
    children = [{"brief": {}, "labels": {"user": "bob" if n % 40 else "ada"}} for n in range(10_000)]
    wanted = family.worker.fan_out(lease.task_id, lease.fencing_token, children)[::40]
    store.enqueue_batch([dict(queue=family.queue, kind="run", brief={}, labels={"user": "ada"})] * 150)
    assert found(store, both) == wanted[::-1]
    assert [task.task_id for page in all_pages(store.tasks, labels=both) for task in page.tasks] == wanted
    assert store.find_tasks(labels=both, limit=1_000).looked <= 600
    assert store.find_tasks(labels={family.queue: "a"}, state="waiting").looked == 1
    store.cancel(lease.task_id, "stop")
    assert store.count_tasks(labels={family.queue: "a"}, state="cancelled") == 10_001


@pytest.mark.parametrize(
    ("release", "allowed"),
    [
        (lambda family: family.store.answer(*family.open_questions().values(), "allow"), 11),
        (lambda family: family.store.define_budget(family.queue, usd=7), 7),
        (lambda family: family.store.define_budget(family.queue, "a", usd=8, per="total"), 8),
        (lambda family: family.store.define_budget(family.queue), None),
        (lambda family: family.world.pass_seconds(31 * DAY_SECONDS), 5),
    ],
    ids=["approved", "raised", "overridden", "removed", "next month"],
)
def test_a_spent_budget_asks_once_and_stops_only_its_tenant(family: Family, release, allowed) -> None:
    store = family.store
    first, second, other = (lease_for(family, value) for value in "aab")
    spend(family, 4, first)
    store.define_budget(family.queue, usd=5)
    assert starts(family, second)
    spend(family, 2, second)
    assert [starts(family, each) for each in (first, second, other)] == [False, False, True]
    family.submit(other)
    (question,) = family.open_questions()
    assert f"{family.queue}=a have spent $6.00 of $5.00" in question
    assert family.worker.claim(family.queue, "w", kinds=["run"]) is None

    release(family)
    family.worker = store  # the key may have expired
    assert all(starts(family, family.claim("run")) for _ in range(2))
    assert (store.budget(family.queue, "a").usd, family.open_questions()) == (allowed, {})


def test_another_task_asks_if_the_asking_one_is_cancelled_and_its_clean_up_runs(family: Family) -> None:
    family.store.define_budget(family.queue, tokens=10)
    family.lease, second = lease_for(family, "a"), lease_for(family, "a")
    family.record("format", input_tokens=10)
    family.update(suspend=True, await_budget=True, needs_cleanup=True)
    assert not starts(family, second)
    family.store.cancel(family.id, "stop")
    cleanup = family.claim("run")
    assert starts(family, cleanup)
    family.submit(cleanup)
    family.world.pass_seconds(600)
    assert family.store.claim(family.queue, "w", ["run"]) is None
    assert (
        family.store.question(family.worker.budget(family.queue, "a").question_id).task_id == second.task_id
    )


def test_retention_refunds_nothing(family: Family) -> None:
    store = family.store
    key = family.queue
    for value, usd in (("a", 6), ("ab", 1)):
        spend(family, usd, lease := lease_for(family, value))
        family.submit(lease)
    before = store.costs(key, by_label=key).labels
    assert [(each.name, each.cost_usd) for each in before] == [("a", 6), ("ab", 1)]
    remove_tasks(family)
    assert (found(store, {key: "a"}), store.costs(key, by_label=key).labels) == ([], before)
    with temporary_store(family.world) as copy:
        copy.import_lines(store.export([key]))
        assert copy.costs(labels={key: "a"}).total_usd == copy.budget(key, "a").spent_usd == 6
    store.define_budget(key, usd=5)
    for value in ("a", "ab"):
        store.enqueue(queue=key, kind="run", brief={}, labels={key: value})
    assert [lease.labels[key] for lease in store.claim_batch(key, "w", 2, ["run"])] == ["ab"]


def over_budget(store: tessera.Tessera, world: World, queue: str) -> Family:
    family = Family(store, world, queue)
    store.define_budget(queue, usd=5)
    spend(family, 5, lease := lease_for(family, "a"))
    assert not starts(family, lease)
    return family


def assert_continues(family: Family, store: tessera.Tessera) -> None:
    family.store = family.worker = store
    store.answer(*family.open_questions().values(), "allow")
    lease = family.claim("run")
    assert starts(family, lease)
    assert found(store, lease.labels, state="leased") == [lease.task_id]
    assert store.budget(family.queue, "a").usd == 10


def test_labels_and_budgets_survive_an_export(family: Family) -> None:
    with temporary_store(family.world) as source:
        moved = over_budget(source, family.world, f"{family.queue}-moved")
        lines = list(source.export())
    for _ in range(2):
        assert family.store.import_lines(lines).passed_over == {}
    assert_continues(moved, family.store)


@pytest.mark.costly
def test_labels_and_budgets_survive_a_restore(store: tessera.Tessera, world: World, tmp_path: Path) -> None:
    family = over_budget(store, world, "q")
    path = str(tmp_path / "restored.db")
    store.backup(tmp_path / "backup.db")
    tessera.restore(tmp_path / "backup.db", path, runtime=world.runtime())
    with tessera.open(path, runtime=world.runtime()) as restored:
        assert_continues(family, restored)


def test_tenants_take_turns_at_a_limit(family: Family) -> None:
    def ask(lease) -> bool:
        limit = dict(uses=[family.queue], permit=lease.task_id, join_line=True)
        return family.store.start_step(lease.task_id, lease.fencing_token, **limit).may_start

    family.store.define_shared_limit(family.queue, at_once=1)
    leases = [lease_for(family, value) for value in "aaaaab"]
    assert sum(map(ask, leases)) == 1
    family.store.define_shared_limit(family.queue, at_once=4)
    assert [ask(lease) for lease in leases[3:]] == [False, False, True]


def test_a_budgets_question_outlasts_the_task_that_asked(family: Family) -> None:
    store = family.store
    store.define_budget(family.queue, usd=1)
    leases = [lease_for(family, "a") for _ in range(3)]
    store.record_costs(leases[0].task_id, leases[0].fencing_token, [{"key": "call", "cost_usd": 2}])
    assert not any(starts(family, each) for each in leases)
    question_id = store.budget(family.queue, "a").question_id

    for _ in range(2):
        store.cancel(store.question(question_id).task_id, "no longer needed")
        (asked,) = store.questions(queue=family.queue, open=True).questions
        assert asked.question_id == question_id

    (wait,) = family.worker.workflow_waits(asked.task_id).waits
    assert (wait.reason, wait.name, wait.question) == ("budget", f"{family.queue}=a", asked)
    store.answer(question_id, "allow")
    assert starts(family, family.claim("run"))
