"""Only its recipient gets an addressed task, and no agent gets a task that it has sent."""

from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest

from tessera.core.task_addresses import DEPTH, ORIGIN, RECIPIENT, SENDER
from tests.queue.addresses.conftest import on_every_engine
from tests.support.harness import LAPSE
from tests.support.refusals import refused

pytestmark = pytest.mark.costly

CODEX = ["codex-1", "codex"]
TASK = {"queue": "q", "kind": "k", "brief": {}}


def ids(tasks):
    return [task.task_id for task in tasks]


def claimed_only_by_codex(team, queue="q"):
    assert team.store.claim(queue, "w") is None
    assert team.store.claim(queue, "w", addresses=["claude"]) is None
    return team.claim(queue, addresses=CODEX)


@on_every_engine
def test_each_claim_gets_its_tasks_in_the_usual_order(team):
    random = Random(1)
    names = [None, None, "codex", "codex-1", 'a/"~ *é%']
    waiting = [
        {
            **TASK,
            "task_id": f"t{number:02}",
            "kind": random.choice("kl"),
            "priority": random.randrange(3),
            "sender": random.choice(names),
            "recipient": random.choice(names),
        }
        for number in range(80)
    ]
    team.store.enqueue_batch(waiting)
    waiting.sort(key=lambda task: -task["priority"])
    for _ in range(40):
        addresses = random.choice([[], CODEX, ["codex", "codex"], names[-1:]])
        kinds = random.choice([None, ["k"]])
        limit = random.randint(1, 3)
        expected = [
            task["task_id"]
            for task in waiting
            if task["recipient"] in (None, *addresses)
            and task["sender"] not in addresses
            and task["kind"] in (kinds or "kl")
        ][:limit]
        assert ids(team.store.claimable("q", kinds, limit=limit, addresses=addresses)) == expected
        assert ids(team.store.claim_batch("q", "w", limit, kinds, addresses=addresses)) == expected
        waiting = [task for task in waiting if task["task_id"] not in expected]


@on_every_engine
@pytest.mark.parametrize("is_limited", [False, True])
def test_a_task_keeps_its_recipient_throughout_its_life(team, is_limited):
    store = team.store
    team.queue("q", max_attempts=9, max_crashes=3, turns_by="tenant" if is_limited else None)
    first = team.leased()
    task_id = team.enqueue(recipient="codex", depends_on=[first.task_id], delay_seconds=1, unique_key="u")
    assert team.enqueue(recipient="claude", unique_key="u") == task_id
    team.ok(first)
    assert store.claim("q", "w", addresses=CODEX) is None
    team.world.pass_seconds(1)
    team.fail(claimed_only_by_codex(team))
    store.release(task_id, claimed_only_by_codex(team).fencing_token)
    store.park(task_id, claimed_only_by_codex(team).fencing_token, "Which?")
    store.resume(task_id, {})
    lease = claimed_only_by_codex(team)
    team.world.pass_seconds(LAPSE)
    store.reap()
    lease = store.reclaim(task_id, lease.fencing_token, after_deadline=True)
    assert store.verify().findings == []
    store.release(task_id, lease.fencing_token)
    store.edit_tasks([task_id], queue=team.queue("other", max_attempts=1), priority=3)
    team.fail(claimed_only_by_codex(team, "other"))
    store.requeue(task_id)
    team.ok(claimed_only_by_codex(team, "other"))
    store.rerun(task_id)
    assert store.task(claimed_only_by_codex(team, "other").task_id).labels == {RECIPIENT: "codex"}


@on_every_engine
def test_own_tasks_hide_no_other_work(team):
    for fields in ({}, {"uses": ["db"]}, {"recipient": "codex"}):
        task = {**TASK, **fields, "queue": team.queue(team.name())}
        first, *_, last = team.store.enqueue_batch([task, *[{**task, "sender": "codex-1"}] * 300, task])
        assert ids(team.store.claim_batch(task["queue"], "w", 2, addresses=CODEX)) == [first, last]
        assert team.store.claim_or_wait(task["queue"], "w", addresses=CODEX).retry_after_seconds > 1
        assert team.claim(task["queue"], addresses=["codex-2", "codex"])


@on_every_engine
def test_limits_and_locks_apply(team):
    store = team.store
    store.define_limit("q", kind="single", at_once=1)
    store.define_limit("q", resource="db", at_once=1)
    store.define_shared_limit("gpu", at_once=1)
    for fields in ({"kind": "single"}, {"uses": ["db"]}, {"uses": ["gpu"]}, {"alone": ["src"]}):
        team.enqueue(recipient="absent", **fields)
        holder = team.leased(**fields)
        blocked = team.enqueue(recipient="codex", **fields)
        free = team.enqueue(recipient="codex")
        assert team.claim(addresses=CODEX).task_id == free
        team.ok(holder)
        lease = claimed_only_by_codex(team)
        assert lease.task_id == blocked
        team.enqueue(**fields)
        assert store.claim("q", "w") is None
        team.ok(lease)
        team.ok(team.claim())
    assert [use.resource for use in store.limits("q").used if use.resource] == []


@on_every_engine
def test_concurrent_workers_get_each_task_once(team):
    task_ids = team.store.enqueue_batch([TASK, {**TASK, "recipient": "codex"}] * 40)

    def work(worker):
        done = []
        leases = []
        while leases := leases or team.store.claim_batch("q", worker, 1, addresses=[worker, "codex"]):
            (lease,) = leases
            done.append(lease.task_id)
            submit = {"task_id": lease.task_id, "fencing_token": 1, "idempotency_key": lease.task_id}
            leases = team.store.submit_and_claim([submit], "q", worker, 1, addresses=["codex"]).leases
        return done

    with ThreadPoolExecutor() as pool:
        assert sorted(task_id for done in pool.map(work, "abcdef") for task_id in done) == task_ids


def test_a_submit_can_claim_the_next_addressed_task(team):
    first, second = team.store.enqueue_batch([{**TASK, "recipient": "codex"}] * 2)
    team.claim(addresses=CODEX)
    submit = {"task_id": first, "fencing_token": 1, "idempotency_key": "i"}
    assert ids(team.store.submit_and_claim([submit], "q", "w", 1, addresses=CODEX).leases) == [second]


@on_every_engine
def test_other_workers_do_not_wait_for_addressed_tasks(team):
    parked = team.enqueue(recipient="codex")
    team.store.park(parked, team.claim(addresses=CODEX).fencing_token, "Which?")
    for recipient in ("codex", "codex", 'a"]'):
        team.enqueue(recipient=recipient)
    team.enqueue(delay_seconds=9_000)
    team.world.pass_seconds(600)

    backlog = team.store.backlog("q", outlook=True, by_recipient=True)

    assert backlog.recipients == {"codex": 2, 'a"]': 1}
    assert (backlog.ready, backlog.upcoming, backlog.needs_person) == (4, {"k": 1}, 1)
    assert not backlog.only_addressed
    assert not team.store.health().queues["q"].stalled


def test_children_and_copied_labels_have_no_addresses(team):
    team.enqueue(sender="lead", recipient="codex", labels={ORIGIN: "o", DEPTH: "1", SENDER: "other"})
    parent = team.store.task(team.claim(addresses=CODEX).task_id)
    assert parent.labels == {SENDER: "lead", RECIPIENT: "codex", ORIGIN: "o", DEPTH: "1"}
    team.store.split(parent.task_id, 1, [{"brief": {}}, {"brief": {}, "labels": parent.labels}])
    team.enqueue(labels=parent.labels)

    labels = [team.store.task(lease.task_id).labels for lease in team.store.claim_batch("q", "w", 9)]

    assert labels == [{DEPTH: "1"}, *[{ORIGIN: "o", DEPTH: "1"}] * 2]
    assert ids(team.store.sent_tasks().tasks) == [parent.task_id]


def test_invalid_addresses_are_rejected(harness, store):
    refused(harness, "invalid_request", harness.enqueue, recipient="")
    refused(harness, "invalid_request", harness.enqueue, sender="a,b")
    refused(harness, "invalid_request", store.claim, "q", "w", addresses="codex")
    task = {**TASK, "recipient": "codex"}
    error = refused(harness, "invalid_request", store.define_schedule, "s", task=task, every_seconds=60)
    assert "cannot have a `sender` or `recipient`" in error.detail
