"""`erase_tasks`: what it includes, what it refuses, what remains, and how it resumes."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from itertools import count

import pytest

import tessera
from tessera.core.errors import InvalidState, NotFound
from tessera.erasure import tasks
from tessera.monitoring.alerts import stored_alerts
from tessera.monitoring.alerts.detection import DetectorState, detect
from tests.erasure.tenants import rows_with
from tests.monitoring.alerts.rules import EVERYTHING, poll_once
from tests.support.harness import LAPSE
from tests.support.old_retention import leaving_dead_ends
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import refused, unchanged

ACME = {"tenant": "acme"}


@pytest.fixture(autouse=True)
def verified(harness):
    harness.queue("q", max_attempts=1)
    yield
    assert harness.store.verify().findings == []


@pytest.fixture
def small_pages(monkeypatch):
    """Make each request erase two tasks."""
    monkeypatch.setattr(tasks, "REMOVED_TASKS_PAGE", 2)
    monkeypatch.setattr(tasks, "_PAGES_PER_REQUEST", 1)


def done(harness, **fields):
    lease = harness.leased(**fields)
    harness.ok(lease)
    return lease.task_id


def split(harness, lease, number):
    children = [{"kind": "k", "brief": {"text": "private"}}] * number
    return harness.store.split(lease.task_id, lease.fencing_token, children)


def fail_all(harness):
    while lease := harness.store.claim("q", "w"):
        harness.fail(lease, "a private error")


def workflow(harness):
    """Fail a parent with children and grandchildren, its two retries and a rerun. Return the parent's ids."""
    store = harness.store
    first = harness.leased(labels=ACME, brief={"text": "private input"})
    split(harness, first, 3)
    split(harness, harness.claim(), 3)
    fail_all(harness)
    second = store.requeue(first.task_id, from_scratch=True)
    split(harness, harness.claim(), 1)
    fail_all(harness)
    third = store.requeue(second)
    store.rerun(second)
    fail_all(harness)
    return first.task_id, second, third


def expire(harness):
    """Remove the finished tasks, and leave as much of them as an upgraded store can have."""
    done(harness)
    harness.world.pass_seconds(1)
    harness.store.set_retention("tasks", "q", 0)
    with leaving_dead_ends():
        harness.store.remove_expired()
    harness.store.set_retention("tasks", "q", None)


def tables_with(harness, text):
    return set(rows_with(str(harness.path), harness.world, text))


def test_refusals(harness, store):
    task_id = done(harness)
    refused(harness, "scope_denied", harness.key().erase_tasks, [task_id])
    refused(harness, "forbidden", harness.key(scopes=["admin"], queues=["q"]).erase_tasks, [task_id])
    refused(harness, "not_found", store.erase_tasks, [task_id, "mistyped"])
    for selection in ({}, {"labels": {}}, {"task_ids": []}, {"task_ids": [task_id], "labels": ACME}):
        refused(harness, "invalid_request", store.erase_tasks, **selection)
    refused(harness, "invalid_request", store.erase_tasks, task_id)


def test_nothing_is_erased_while_unfinished_work_needs_a_task(harness, store, small_pages):
    finished = [done(harness, labels=ACME) for _ in range(5)]
    dependent = harness.enqueue(depends_on=finished[-1:])
    error = refused(harness, "invalid_state", store.erase_tasks, labels=ACME)
    assert f"{finished[-1]} is needed by the unfinished task {dependent}" in error.detail
    child, sibling = split(harness, harness.claim(), 2)
    harness.ok(harness.claim())
    refused(harness, "invalid_state", store.erase_tasks, [child])
    assert (
        f"{sibling} has not finished"
        in refused(harness, "invalid_state", store.erase_tasks, [dependent]).detail
    )
    store.cancel(dependent, "the customer left")

    erased = store.erase_tasks(labels=ACME)

    assert (erased.erased, erased.related) == (5, [dependent])
    assert "erasure" in store.requeue_tasks([dependent]).passed_over[dependent]


def test_a_task_that_is_retried_during_an_erasure_stops_it(harness, store, small_pages):
    dead = [harness.dead(labels=ACME) for _ in range(5)]
    with pytest.raises(InvalidState, match="has not finished"):
        store.erase_tasks(labels=ACME, progress=lambda *_: store.requeue_tasks(dead[-1:]))
    assert harness.state(dead[-1]) == "dead"


@pytest.mark.costly
@pytest.mark.parametrize("expired", [False, True])
@pytest.mark.parametrize("named", [0, 1, 2, "label"])
def test_an_erasure_includes_every_copy_although_each_page_crashes(harness, small_pages, named, expired):
    parents = workflow(harness)
    selection = {"labels": ACME} if named == "label" else {"task_ids": [parents[named]]}
    total = harness.counts().dead
    other = harness.dead()
    if expired:
        expire(harness)
    assert unchanged(harness, harness.store.erase_tasks, **selection, dry_run=True).total == total
    pages = count()

    def crash(point):
        if point == "erase_tasks.written" and next(pages) % 2:
            raise RuntimeError("crashed")

    for _ in range(total + 1):
        with tessera.open(
            str(harness.path), runtime=replace(harness.world.runtime(), crash_point=crash)
        ) as store:
            try:
                store.erase_tasks(**selection)
                break
            except RuntimeError:
                assert store.verify().findings == []

    assert next(pages) > 6
    assert tables_with(harness, "private") == set()
    assert harness.store.get_record("negative.knowledge", other)
    assert harness.store.erase_tasks(**selection).total == 0


def test_several_labels_must_all_match(harness, store, small_pages):
    combinations = [{"tenant": tenant, "user": user} for tenant in "ab" for user in "xy"] * 3
    for labels in combinations:
        harness.dead(labels=labels)
    expire(harness)
    for labels in combinations:
        harness.dead(labels=labels)
    reports = []
    assert (
        store.erase_tasks(labels=combinations[3], progress=lambda *report: reports.append(report)).erased == 6
    )
    assert reports == sorted(reports)
    assert reports[-1] == ("tasks", 6, 6)
    assert [store.erase_tasks(labels=labels, dry_run=True).total for labels in combinations[:4]] == [
        6,
        6,
        6,
        0,
    ]


def test_an_import_knows_whom_a_dead_end_belongs_to(harness, store, tmp_path):
    workflow(harness)
    expire(harness)
    path = str(tmp_path / "copy.db")
    with tessera.open(path, runtime=harness.world.runtime()) as copy:
        copy.import_lines(store.export())
        assert rows_with(path, harness.world, "private")
        copy.erase_tasks(labels=ACME)
        assert rows_with(path, harness.world, "private") == {}


def test_the_id_stays_used_and_the_receipt_is_replayed(harness, store):
    lease = harness.leased(task_id="invoice-7", labels=ACME)
    receipt = store.submit(lease.task_id, lease.fencing_token, "paid", "once")
    admin = harness.key(scopes=["admin"])
    admin.erase_tasks(labels=ACME)

    event = harness.log()[-1]
    assert (event.type, event.key_id) == ("removed", harness.key_id())
    assert event.data.keys() == {"what", "number", "erased", "receipts", "root"}
    assert store.submit(lease.task_id, lease.fencing_token, "paid", "once").sha256 == receipt.sha256
    harness.enqueue(task_id="invoice-7")
    assert store.claim("q", "w") is None
    with pytest.raises(NotFound, match="erased"):
        store.task("invoice-7")


def test_the_numbers_of_the_newest_tasks_and_results_are_not_reused(harness, store):
    first = done(harness)
    second = done(harness)
    result_ids = {store.results(task_id)[0].result_id for task_id in (first, second)}
    tasks = store.export_entries("tasks", limit=1).next
    store.erase_tasks([second])
    store.erase_tasks([first])
    new = done(harness)
    assert store.results(new)[0].result_id not in result_ids
    assert new in str(store.export_entries("tasks", after=tasks).entries)


def test_other_tasks_keep_their_resources(harness, store):
    finished = [done(harness, alone=["db"]) for _ in range(2)]
    harness.enqueue(alone=["db"], delay_seconds=1)
    store.erase_tasks(finished[:1])
    harness.world.pass_seconds(1)
    running = harness.claim()
    blocked = harness.enqueue(alone=["db"])
    store.erase_tasks(finished[1:])
    assert store.claim("q", "w") is None
    harness.ok(running)
    assert harness.claim().task_id == blocked


def test_an_alert_stays_open_for_the_tasks_that_are_left(harness, store, world):
    poll_once(store, world.runtime())
    first = harness.dead(title="private")
    second = harness.dead()
    asker = harness.parked(reason="private").task_id
    poll_once(store, world.runtime())
    store.cancel(asker, "no")
    store.erase_tasks([first, asker])
    poll_once(store, world.runtime())
    (alert,) = store.alerts().alerts
    assert (alert.tasks, alert.task_ids) == (1, [second])
    assert "it failed" in alert.text
    assert tables_with(harness, "private") == set()
    store.dismiss_tasks([second])
    poll_once(store, world.runtime())
    assert store.alerts().alerts == []


def test_a_concurrent_poll_for_alerts_does_not_store_the_text_again(harness, store, world):
    poll_once(store, world.runtime())
    task_id = harness.dead(title="private")
    engine = store._transport._engine
    found = engine.read(detect, EVERYTHING, DetectorState(), False)
    store.erase_tasks([task_id])
    assert engine.submit(stored_alerts.take_role, "node").result()
    assert engine.submit(stored_alerts.save_poll, "node", found).result()
    assert tables_with(harness, "private") == set()


def test_alerts_that_a_release_left_and_undeliverable_tasks_are_erased(harness, store, world):
    poll_once(store, world.runtime())
    harness.dead(title="private")
    poll_once(store, world.runtime())
    with closing(open_sqlite(harness.path)) as file:
        file.execute("delete from alert_tasks")  # as retention did in version 0.5
        for tenant, text in (("acme", "private"), ("other", "unrelated")):
            payload = f'{{"brief": "{text}", "labels": {{"tenant": "{tenant}"}}}}'
            file.execute(
                "insert into inbox values (null, ?, ?, null, 0, null, 'no queue', null)", (tenant, payload)
            )
    expire(harness)
    store.remove_expired()
    assert tables_with(harness, "private") == {"alerts", "inbox", "reflexes_words_data"}  # until a purge
    store.erase_tasks(labels=ACME)
    assert tables_with(harness, "private") == set()
    assert tables_with(harness, "unrelated") == {"inbox"}


def crashed_with_cleanup(harness):
    """Return the ids of a task that has died of a crash, and of its finished clean-up task."""
    lease = harness.leased(brief={"text": "private"})
    held = lease.task_id, lease.fencing_token
    harness.store.record_steps(*held, [{"key": "format", "name": "format", "kind": "internal"}])
    harness.store.update_waits(*held, suspend=True, needs_cleanup=True)
    harness.claim()
    harness.world.pass_seconds(LAPSE)
    cleanup = harness.claim()
    harness.ok(cleanup)
    return lease.task_id, cleanup.task_id


def test_a_clean_up_task_is_erased_with_its_original(harness, store):
    task_id, _ = crashed_with_cleanup(harness)
    assert store.erase_tasks([task_id]).erased == 2
    assert tables_with(harness, "private") == set()


def test_a_task_cannot_be_retried_without_the_record_of_its_clean_up(harness, store):
    task_id, cleanup = crashed_with_cleanup(harness)
    assert store.erase_tasks([cleanup]).erased == 1
    with pytest.raises(InvalidState, match="erasure"):
        store.requeue(task_id)


def test_a_long_history_gets_a_transaction_of_its_own(harness, store, monkeypatch):
    monkeypatch.setattr(tasks, "REMOVED_STEPS_PAGE", 2)
    for _ in range(3):
        lease = harness.leased(labels=ACME)
        store.record_steps(lease.task_id, lease.fencing_token, [{"key": key, "name": key} for key in "abc"])
        harness.ok(lease)
    store.erase_tasks(labels=ACME)
    assert [event.data["number"] for event in harness.log() if event.type == "removed"] == [1, 1, 1]


def test_costs_and_statistics_agree_after_the_queue_is_removed_too(harness, store):
    lease = harness.leased()
    store.record_steps(lease.task_id, lease.fencing_token, [{"key": "a", "name": "a", "cost_usd": 0.5}])
    harness.ok(lease)
    store.erase_tasks([lease.task_id])
    store.remove_queue("q")
    report = store.statistics(by="queue")
    assert store.costs().total_usd == report.total.totals.cost_usd == report.series[0].totals.cost_usd == 0.5


def test_a_schedule_with_the_label_is_reported(store):
    for tenant in ("acme", "other"):
        task = {"queue": "q", "kind": "k", "brief": {}, "labels": {"tenant": tenant}}
        store.define_schedule(tenant, task=task, every_seconds=60)
    assert store.erase_tasks(labels=ACME).schedules == ["acme"]
