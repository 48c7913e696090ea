"""Searching, grouping, requeuing, cancelling and undoing many tasks."""

from __future__ import annotations

import json

import pytest

import tessera
from tessera.core.error_causes import cause_of, error_summary
from tessera.core.limits import TASKS_PER_CHANGE_MAX
from tessera.queue.state import titles
from tessera.queue.state.titles import of_beginning
from tests.monitoring.triage.single_attempts import one_attempt  # noqa: F401
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused

# ruff: noqa: F811 - the imported fixture is an argument of the tests

UNKNOWN_CHANGE = "c_0063f8c1a2b3c4d0a1b2c3d"


def dead_task(
    harness: StoreHarness, error: str, queue: str = "q", worker: str = "w", **fields: object
) -> str:
    """Create a task that dies with this error, in a queue that allows one attempt."""
    task_id = harness.enqueue(queue, **fields)
    harness.fail(harness.claim(queue, worker), error)
    return task_id


def ids(found: tessera.models.FoundTasks) -> list[str]:
    """Return the task ids of a page."""
    return [task.task_id for task in found.tasks]


def test_finds_tasks_by_each_filter(one_attempt: StoreHarness) -> None:
    """Each filter selects the right tasks, filters combine with AND, and the newest task comes first."""
    store = one_attempt.store
    first = dead_task(
        one_attempt, "Timeout after 30 s", kind="fetch", brief={"title": "Fetch the Tücher", "url": "x"}
    )
    one_attempt.world.pass_seconds(60)
    since = one_attempt.now()
    second = dead_task(one_attempt, "disk full", "other", "anna", effect_class="write-internal")
    lease = one_attempt.leased(brief={"n": 1})
    one_attempt.ok(lease, {"verdict": "Splendid"})
    held = one_attempt.leased(task_id="held-task")
    everything = [held.task_id, lease.task_id, second, first]
    found = store.find_tasks
    assert ids(found()) == everything
    assert ids(found(queue="other")) == [second]
    assert ids(found(kind="fetch")) == [first]
    assert ids(found(state="dead")) == [second, first]
    assert ids(found(effect_class="write-internal")) == [second]
    assert ids(found(worker="anna")) == [second]
    assert ids(found(worker="w")) == [held.task_id, lease.task_id, first]
    assert ids(found(error="TIMEOUT")) == [first]
    assert ids(found(cause=cause_of("timeout after 7 s"))) == [first]
    assert ids(found(since=since)) == everything[:3]
    assert ids(found(until=since, state="dead")) == [second, first]
    assert ids(found(text="TÜCHER fetch")) == [first]
    assert ids(found(text="splendid")) == [lease.task_id]
    assert ids(found(text="held-task")) == [held.task_id]
    assert ids(found(text="splendid", state="dead")) == []
    assert [store.count_tasks(**filters) for filters in ({}, {"state": "dead"}, {"error": "full"})] == [
        4,
        2,
        1,
    ]
    [task] = found(state="dead", queue="q").tasks
    assert (task.title, task.worker, task.last_error) == ("Fetch the Tücher", "w", "Timeout after 30 s")


def test_a_list_is_sorted(one_attempt: StoreHarness) -> None:
    """Tasks sort by age, last change or priority across pages, and can be filtered by priority."""
    tasks = [one_attempt.enqueue(priority=priority) for priority in (1, 9, 5, 5, 0)]
    one_attempt.world.pass_seconds(1)
    one_attempt.ok(one_attempt.claim())
    wanted = {
        "newest": [4, 3, 2, 1, 0],
        "oldest": [0, 1, 2, 3, 4],
        "changed": [1, 4, 3, 2, 0],
        "priority": [1, 2, 3, 0, 4],
    }
    for sort, order in wanted.items():
        first = one_attempt.store.find_tasks(sort=sort, limit=2)
        second = one_attempt.store.find_tasks(sort=sort, limit=2, after=first.next)
        last = one_attempt.store.find_tasks(sort=sort, limit=2, after=second.next)
        assert [tasks.index(task_id) for task_id in ids(first) + ids(second) + ids(last)] == order
        assert last.next is None
    between = one_attempt.store.find_tasks(min_priority=1, max_priority=5, sort="oldest")
    assert ids(between) == [tasks[0], tasks[2], tasks[3]]
    assert one_attempt.store.count_tasks(min_priority=6) == 1


def test_a_long_list_has_pages(one_attempt: StoreHarness) -> None:
    """Pages have no gaps, and counting continues from its cursor."""
    one_attempt.store.enqueue_batch({"queue": "q", "kind": "k", "brief": {"n": n}} for n in range(1_000))
    seen = []
    after = None
    while True:
        page = one_attempt.store.find_tasks(
            limit=300, after=after, state="ready", since="2000-01-01T00:00:00Z"
        )
        seen += ids(page)
        if (after := page.next) is None:
            break
    assert len(seen) == len(set(seen)) == 1_000
    assert one_attempt.store.count_tasks(text="1") == sum("1" in str(n) for n in range(1_000))


def test_key_sees_only_its_queues(one_attempt: StoreHarness) -> None:
    """An API key sees only the tasks, failures and workers of its queues."""
    dead_task(one_attempt, "no")
    dead_task(one_attempt, "no", "other")
    one_attempt.leased("other")
    key = one_attempt.key(queues=["q"])
    assert [task.queue for task in key.find_tasks().tasks] == ["q"]
    assert key.count_tasks() == 1
    assert [group.queues for group in key.failures()] == [{"q": 1}]
    assert key.workers() == []
    refused(one_attempt, "forbidden", key.find_tasks, queue="other")
    refused(one_attempt, "forbidden", key.count_tasks, queue="other")
    refused(one_attempt, "forbidden", key.failures, "other")
    refused(one_attempt, "forbidden", key.costs, "other")
    for operation in (one_attempt.store.find_tasks, one_attempt.store.count_tasks):
        refused(one_attempt, "not_found", operation, queue="nowhere")
        refused(one_attempt, "invalid_request", operation, since="yesterday")
    refused(one_attempt, "invalid_request", one_attempt.store.find_tasks, limit=0)
    refused(one_attempt, "invalid_request", one_attempt.store.find_tasks, sort="size")
    refused(one_attempt, "invalid_request", one_attempt.store.count_tasks, until="2026-13-01")
    refused(one_attempt, "not_found", one_attempt.store.find_tasks, after="nobody")
    refused(one_attempt, "not_found", one_attempt.store.count_tasks, queue="nowhere")
    refused(one_attempt, "not_found", one_attempt.store.failures, "nowhere")
    refused(one_attempt, "invalid_request", one_attempt.store.failures, "NO")
    refused(one_attempt, "not_found", one_attempt.store.costs, "nowhere")
    refused(one_attempt, "invalid_request", one_attempt.store.costs, since="soon")
    refused(one_attempt, "invalid_request", one_attempt.store.workers_page, "x" * 2_000)


def test_failures_are_grouped_by_what_went_wrong(one_attempt: StoreHarness) -> None:
    """Errors that differ in numbers, ids, paths, addresses and times share a group. Requeued tasks leave
    it.
    """
    for n in range(3):
        dead_task(one_attempt, f"HTTP 502 from https://api.example/v1/{n} after {n}.5 s")
    trace = 'Traceback (most recent call last):\n  File "/tmp/a{n}.py", line {n}\nKeyError: {n}'
    for n in range(2):
        dead_task(one_attempt, trace.format(n=n), "other" if n else "q")
    groups = one_attempt.store.failures()
    assert [(group.count, group.error) for group in groups] == [
        (3, "HTTP 502 from https://api.example/v1/2 after 2.5 s"),
        (2, "KeyError: 1"),
    ]
    assert groups[1].queues == {"q": 1, "other": 1}
    one_attempt.store.requeue(groups[1].last_task_id)
    assert [group.count for group in one_attempt.store.failures()] == [3, 1]
    assert one_attempt.store.count_tasks(state="dead", unresolved=True) == 4


@pytest.mark.parametrize(
    ("first", "second", "alike"),
    [
        ("open /srv/a/b.txt: no such file", "open /var/x.log: no such file", True),
        ("task t_0198c2aa12bd gone", "task t_0198c2aa99ff gone", True),
        ("at 2026-12-24T10:00:01Z: quota of 5,000 used", "at 2026-12-25 09:11: quota of 70 used", True),
        ("loading\nError: 7 tests failed\n    at run (/a.js:1)", "compiling\nError: 9 tests failed", True),
        ("connection refused", "connection reset", False),
        ("", None, True),
    ],
)
def test_which_errors_are_alike(first: str, second: str | None, alike: bool) -> None:
    """The variable parts of an error's summary do not affect its cause."""
    assert (cause_of(first) == cause_of(second)) is alike
    assert error_summary(first)


def test_titles_of_briefs() -> None:
    """A title is the brief's own title, else its first string, else its beginning."""
    briefs = [{"z": 1, "title": 'A "b"\nc'}, {"other": "text"}, {"n": 7}, {}, {"prompt": "long " * 2_000}]
    titles = [of_beginning(json.dumps(brief, separators=(",", ":"))[:4_000]) for brief in briefs]
    assert titles[:4] == ['A "b" c', "text", '{"n":7}', ""]
    assert titles[4].startswith("long long")
    assert titles[4].endswith("…")


@pytest.mark.costly
def test_requeues_many_and_undoes_it(one_attempt: StoreHarness) -> None:
    """A large requeue spans transactions and creates each successor once.

    Undoing it cancels the unclaimed successors, and the dead tasks count as failures again.
    """
    number = TASKS_PER_CHANGE_MAX + 1
    one_attempt.store.enqueue_batch({"queue": "q", "kind": "k", "brief": {"n": n}} for n in range(number))
    while lease := one_attempt.store.claim("q", "w"):
        one_attempt.fail(lease)
    dead = [task.task_id for task in one_attempt.store.find_tasks(state="dead", limit=1_000).tasks]
    done = one_attempt.store.requeue_tasks([*dead, "nobody", one_attempt.enqueue("other")])
    assert list(done.requeued) == dead
    assert sorted(done.passed_over.values()) == [
        "the task does not exist",
        "the task is queued, not failed or cancelled",
    ]
    again = one_attempt.store.requeue_tasks(dead[:1])
    assert again.passed_over == {dead[0]: f"already requeued as {done.requeued[dead[0]]}"}
    assert one_attempt.store.failures() == []
    taken = one_attempt.claim()
    assert one_attempt.store.change(done.change_id).requeued == done.requeued

    undone = one_attempt.store.undo_change(done.change_id)

    assert len(undone.cancelled) == number - 1
    assert undone.passed_over == {taken.task_id: "a worker has claimed it"}
    assert undone.requeued == {}
    assert one_attempt.store.failures()[0].count == number - 1


def test_a_requeued_task_keeps_what_it_was_given(one_attempt: StoreHarness) -> None:
    """Requeued with others or alone, a task keeps its title and its checkpoint."""
    for requeue in (
        lambda task_id: one_attempt.store.requeue_tasks([task_id]).requeued[task_id],
        one_attempt.store.requeue,
    ):
        lease = one_attempt.leased(title="Ours", brief={"title": "The brief's"})
        one_attempt.store.heartbeat(lease.task_id, lease.fencing_token, checkpoint={"page": 7})
        one_attempt.fail(lease)
        assert one_attempt.store.overview(state="dead").tasks[-1].requeued_as is None
        new = requeue(lease.task_id)
        assert one_attempt.store.overview(state="dead").tasks[-1].requeued_as == new
        handover = one_attempt.store.handover(new)
        assert (handover.title, handover.checkpoint) == ("Ours", {"page": 7})
        one_attempt.ok(one_attempt.claim())


def test_cancels_many_and_undoes_it(one_attempt: StoreHarness) -> None:
    """Tasks are cancelled once each, with their descendants. An undo requeues them with their
    dependencies.
    """
    lease = one_attempt.leased()
    children = one_attempt.store.split(lease.task_id, 1, [{"brief": {}}, {"brief": {}}])
    basis = one_attempt.enqueue("other")
    waiting = one_attempt.enqueue("other", depends_on=[basis], brief={"after": "basis"})
    delayed = one_attempt.enqueue(delay_seconds=500)
    done = one_attempt.store.cancel_tasks(
        [children[0], lease.task_id, waiting, delayed, lease.task_id], "enough"
    )
    assert sorted(done.cancelled) == sorted([children[0], lease.task_id, waiting, delayed])
    assert done.descendants == 1
    assert {one_attempt.state(task_id) for task_id in (*children, lease.task_id, waiting, delayed)} == {
        "cancelled"
    }
    assert one_attempt.store.cancel_tasks([waiting], "again").passed_over == {
        waiting: "the task is already cancelled"
    }

    requeued = one_attempt.store.undo_change(done.change_id)

    assert requeued.requeued.keys() == {lease.task_id, waiting, delayed}
    new = one_attempt.store.task(requeued.requeued[waiting])
    assert (new.state, new.depends_on, new.brief) == ("waiting", [basis], {"after": "basis"})
    assert one_attempt.store.task(requeued.requeued[delayed]).not_before is not None
    one_attempt.ok(one_attempt.claim("other"))
    assert one_attempt.state(new.task_id) == "ready"
    assert one_attempt.store.verify().findings == []


def test_undo_keeps_dependencies_and_deadlines(one_attempt: StoreHarness) -> None:
    """A chain longer than one transaction is restored as a chain, even twice.

    Its first task still receives its dependency's output and keeps its deadline.
    """
    basis = one_attempt.leased()
    one_attempt.ok(basis)
    chain = [one_attempt.enqueue(depends_on=[basis.task_id], cancel_after_seconds=500)]
    for _ in range(TASKS_PER_CHANGE_MAX):
        chain.append(one_attempt.enqueue(depends_on=chain[-1:]))
    ends = one_attempt.store.task(chain[0]).cancel_at

    for order in (reversed, iter):
        change = one_attempt.store.cancel_tasks(order(chain), "a slip")
        requeued = one_attempt.store.undo_change(change.change_id).requeued
        chain = [requeued[task_id] for task_id in chain]
        before = [basis.task_id, *chain[:-1]]
        assert [one_attempt.store.task(task_id).depends_on for task_id in chain] == [
            [task_id] for task_id in before
        ]
        assert one_attempt.store.backlog("q").ready == 1

    assert one_attempt.store.task(chain[0]).cancel_at == ends
    assert [task.task_id for task in one_attempt.claim().dependencies] == [basis.task_id]
    assert one_attempt.store.verify().findings == []


def test_dismisses_many_and_undoes_it(one_attempt: StoreHarness) -> None:
    """Dismissed tasks stay dead, but do not count as failures until that is undone."""
    dead = [dead_task(one_attempt, "no such branch") for _ in range(3)]
    before = one_attempt.store.task(dead[0])
    done = one_attempt.store.dismiss_tasks([*dead[:2], one_attempt.enqueue("other")])
    assert done.dismissed == dead[:2]
    assert [*done.passed_over.values()] == ["the task is queued, not failed"]
    assert [group.count for group in one_attempt.store.failures()] == [1]
    after = one_attempt.store.task(dead[0])
    assert (after.state, after.last_error, after.updated_at) == ("dead", "no such branch", before.updated_at)
    assert one_attempt.store.undo_change(done.change_id).recalled == dead[:2]
    assert one_attempt.store.task(dead[0]) == before
    assert one_attempt.store.verify().findings == []


def test_bulk_changes_need_an_admin_key(one_attempt: StoreHarness) -> None:
    """Bulk changes need an admin key that holds the tasks' effect classes."""
    dead = dead_task(one_attempt, "no", "other")
    key = one_attempt.key()
    admin = one_attempt.key(scopes=["admin"], queues=["q"])
    refused(one_attempt, "scope_denied", key.requeue_tasks, [dead])
    refused(one_attempt, "scope_denied", key.cancel_tasks, [dead], "why")
    refused(one_attempt, "scope_denied", key.change, UNKNOWN_CHANGE)
    refused(one_attempt, "scope_denied", key.dismiss_tasks, [dead])
    refused(one_attempt, "invalid_request", admin.dismiss_tasks, [""])
    refused(one_attempt, "invalid_request", admin.requeue_tasks, "t")
    refused(one_attempt, "invalid_request", admin.cancel_tasks, [dead], "x" * 9_000)
    refused(one_attempt, "invalid_request", admin.change, "c_1")
    assert admin.requeue_tasks([dead]).passed_over == {
        dead: "the API key does not grant access to this queue"
    }
    assert one_attempt.store.change(UNKNOWN_CHANGE).requeued == {}


def test_who_works_on_what(one_attempt: StoreHarness) -> None:
    """Workers are listed with their tasks and last heartbeat. An unresponsive one stays listed for an
    hour.
    """
    lease = one_attempt.leased(brief={"title": "dig"})
    one_attempt.world.pass_seconds(LAPSE / 2)
    [worker] = one_attempt.store.workers()
    [task] = worker.tasks
    assert (worker.worker, worker.lapsed_at, task.title) == ("w", None, "dig")
    assert task.claimed_at == task.heard_at == lease.claimed_at
    one_attempt.world.pass_seconds(LAPSE)
    one_attempt.store.reap()
    lapsed_at = one_attempt.now()
    [worker] = one_attempt.store.workers()
    assert (worker.tasks, worker.lapsed_at, worker.lapses) == ([], lapsed_at, 1)
    assert not worker.has_recovered
    one_attempt.world.pass_seconds(1)
    one_attempt.store.announce_worker("w", ["q"], 1)
    assert one_attempt.store.workers()[0].has_recovered
    one_attempt.world.pass_seconds(3_601)
    assert one_attempt.store.workers() == []


def test_what_jobs_cost(one_attempt: StoreHarness) -> None:
    """Costs are grouped by queue, worker, model and day, for both live and ended leases."""
    for worker, queue, cost in (("ann", "q", 0.5), ("ann", "other", 0.25), ("bob", "q", None)):
        one_attempt.enqueue(queue)
        lease = one_attempt.claim(queue, worker)
        name = one_attempt.name("job")
        one_attempt.store.register_job(lease.task_id, lease.fencing_token, name, "m")
        usage = {"input_tokens": 7, "output_tokens": 3, "cached_input_tokens": 5}
        one_attempt.store.update_job(name, "completed", usage=usage, cost_usd=cost)
        if worker == "ann":
            one_attempt.ok(lease)
        one_attempt.world.pass_seconds(LAPSE / 2)
    costs = one_attempt.store.costs()
    assert (costs.total_usd, costs.tokens, costs.looked, costs.whole) == (0.75, 30, 3, True)
    assert [(group.name, group.cost_usd, group.unpriced) for group in costs.workers] == [
        ("ann", 0.75, 0),
        ("bob", 0, 1),
    ]
    assert [(group.name, group.cost_usd) for group in costs.queues] == [("q", 0.5), ("other", 0.25)]
    assert [group.name for group in costs.days] == [one_attempt.now()[:10]]
    assert one_attempt.store.costs("other").total_usd == 0.25
    assert one_attempt.store.costs(since=one_attempt.after(1)).looked == 0


def test_finds_tasks_by_id_prefix(one_attempt: StoreHarness) -> None:
    """Matches come in id order, combine with other filters and pages, and respect the key's queues."""
    for task_id, queue in (
        ("a_2", "q"),
        ("a_1", "other"),
        ("a_3", "q"),
        ("ab", "q"),
        ("A_4", "q"),
        ("a", "q"),
    ):
        one_attempt.enqueue(queue, task_id=task_id)
    find = one_attempt.store.find_tasks

    first = find(id_prefix="a_", limit=2)
    assert ids(first) == ["a_1", "a_2"]
    assert ids(find(id_prefix="a_", after=first.next)) == ["a_3"]
    assert ids(find(id_prefix="a_", queue="other")) == ["a_1"]
    assert ids(find(id_prefix="a_", state="dead")) == []
    assert one_attempt.store.count_tasks(id_prefix="a") == 5
    limited = one_attempt.store.as_key(one_attempt.store.issue_key(name="reader", queues=["q"]).key)
    assert ids(limited.find_tasks(id_prefix="a_")) == ["a_2", "a_3"]


@pytest.mark.parametrize(
    "words", ["Fix it", " a  b ", "x" * 200, "x" * 5_000, 'a \\"b\\"', " ", 'a","name":"b']
)
def test_the_title_of_a_task_in_words_is_that_of_any_input(words):
    brief = f'{{"do":"{words}"}}'
    assert titles.of_brief(brief) == titles.of_beginning(brief[: titles.BEGINNING_CHARS])
