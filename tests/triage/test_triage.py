"""Many tasks at once: found by what became of them, grouped by cause, requeued, cancelled, and undone."""

from __future__ import annotations

import json

import pytest

import tessera
from tessera.core.limits import TASKS_PER_CHANGE_MAX
from tessera.queue.titles import of_beginning
from tessera.triage.causes import cause_of, telling_line
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused

VERBS = (
    "find_tasks", "count_tasks", "failures", "requeue_tasks", "cancel_tasks", "dismiss_tasks", "change",
    "workers", "costs",
)  # fmt: skip
NOBODY = "c_0063f8c1a2b3c4d0a1b2c3d"


def broken(harness: StoreHarness, error: str, queue: str = "q", worker: str = "w", **fields: object) -> str:
    """A task of a queue with one attempt that died of an error."""
    task_id = harness.enqueue(queue, **fields)
    harness.fail(harness.claim(queue, worker), error)
    return task_id


def ids(found: tessera.models.FoundTasks) -> list[str]:
    """The ids of a page."""
    return [task.task_id for task in found.tasks]


@pytest.fixture
def town(harness: StoreHarness) -> StoreHarness:
    """A harness whose queues `q` and `other` give up at the first failure."""
    for name in ("q", "other"):
        harness.queue(name, max_attempts=1)
    return harness


def test_finds_tasks_by_each_filter(town: StoreHarness) -> None:
    """A task is found by its queue, kind, state, effect class, worker, error, time, cause, and by words of
    its brief, output, error and id; all that is asked for must hold. The newest comes first.
    """
    store = town.store
    first = broken(town, "Timeout after 30 s", kind="fetch", brief={"title": "Fetch the Tücher", "url": "x"})
    town.world.pass_seconds(60)
    since = town.now()
    second = broken(town, "disk full", "other", "anna", effect_class="write-internal")
    lease = town.leased(brief={"n": 1})
    town.ok(lease, {"verdict": "Splendid"})
    held = town.leased(task_id="held-task")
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
    assert [store.count_tasks(**which) for which in ({}, {"state": "dead"}, {"error": "full"})] == [4, 2, 1]
    [task] = found(state="dead", queue="q").tasks
    assert (task.title, task.worker, task.last_error) == ("Fetch the Tücher", "w", "Timeout after 30 s")


def test_a_list_is_sorted(town: StoreHarness) -> None:
    """By age either way, by the last change and by priority, page after page; priorities have bounds."""
    tasks = [town.enqueue(priority=priority) for priority in (1, 9, 5, 5, 0)]
    town.world.pass_seconds(1)
    town.ok(town.claim())
    wanted = {
        "newest": [4, 3, 2, 1, 0],
        "oldest": [0, 1, 2, 3, 4],
        "changed": [1, 4, 3, 2, 0],
        "priority": [1, 2, 3, 0, 4],
    }
    for sort, order in wanted.items():
        first = town.store.find_tasks(sort=sort, limit=2)
        second = town.store.find_tasks(sort=sort, limit=2, after=first.next)
        last = town.store.find_tasks(sort=sort, limit=2, after=second.next)
        assert [tasks.index(one) for one in ids(first) + ids(second) + ids(last)] == order
        assert last.next is None
    between = town.store.find_tasks(min_priority=1, max_priority=5, sort="oldest")
    assert ids(between) == [tasks[0], tasks[2], tasks[3]]
    assert town.store.count_tasks(min_priority=6) == 1


def test_a_long_list_has_pages(town: StoreHarness) -> None:
    """Pages follow one another without a gap, and counting goes on where it left off."""
    town.store.enqueue_batch({"queue": "q", "kind": "k", "brief": {"n": n}} for n in range(1_000))
    seen, after = [], None
    while True:
        page = town.store.find_tasks(limit=300, after=after, state="ready", since="2000-01-01T00:00:00Z")
        seen += ids(page)
        if (after := page.next) is None:
            break
    assert len(seen) == len(set(seen)) == 1_000
    assert town.store.count_tasks(text="1") == sum("1" in str(n) for n in range(1_000))


def test_a_key_finds_what_it_covers(town: StoreHarness) -> None:
    """A key finds, counts and groups the tasks of its queues, and is told of their workers alone."""
    broken(town, "no")
    broken(town, "no", "other")
    town.leased("other")
    key = town.key(queues=["q"])
    assert [task.queue for task in key.find_tasks().tasks] == ["q"]
    assert key.count_tasks() == 1
    assert [group.queues for group in key.failures()] == [{"q": 1}]
    assert key.workers() == []
    refused(town, "forbidden", key.find_tasks, queue="other")
    refused(town, "forbidden", key.count_tasks, queue="other")
    refused(town, "forbidden", key.failures, "other")
    refused(town, "forbidden", key.costs, "other")
    for verb in (town.store.find_tasks, town.store.count_tasks):
        refused(town, "not_found", verb, queue="nowhere")
        refused(town, "invalid_request", verb, since="yesterday")
    refused(town, "invalid_request", town.store.find_tasks, limit=0)
    refused(town, "invalid_request", town.store.find_tasks, sort="size")
    refused(town, "invalid_request", town.store.count_tasks, until="2026-13-01")
    refused(town, "not_found", town.store.find_tasks, after="nobody")
    refused(town, "not_found", town.store.count_tasks, queue="nowhere")
    refused(town, "not_found", town.store.failures, "nowhere")
    refused(town, "invalid_request", town.store.failures, "NO")
    refused(town, "not_found", town.store.costs, "nowhere")
    refused(town, "invalid_request", town.store.costs, since="soon")
    refused(town, "invalid_request", town.store.workers_page, "x" * 2_000)


def test_failures_are_grouped_by_what_went_wrong(town: StoreHarness) -> None:
    """Errors are alike that differ in numbers, ids, paths, addresses and times; a requeued task is none."""
    for n in range(3):
        broken(town, f"HTTP 502 from https://api.example/v1/{n} after {n}.5 s")
    trace = 'Traceback (most recent call last):\n  File "/tmp/a{n}.py", line {n}\nKeyError: {n}'
    for n in range(2):
        broken(town, trace.format(n=n), "other" if n else "q")
    groups = town.store.failures()
    assert [(group.count, group.error) for group in groups] == [
        (3, "HTTP 502 from https://api.example/v1/2 after 2.5 s"),
        (2, "KeyError: 1"),
    ]
    assert groups[1].queues == {"q": 1, "other": 1}
    town.store.requeue(groups[1].last_task_id)
    assert [group.count for group in town.store.failures()] == [3, 1]
    assert town.store.count_tasks(state="dead", unresolved=True) == 4


@pytest.mark.parametrize(
    ("one", "other", "alike"),
    [
        ("open /srv/a/b.txt: no such file", "open /var/x.log: no such file", True),
        ("task t_0198c2aa12bd gone", "task t_0198c2aa99ff gone", True),
        ("at 2026-12-24T10:00:01Z: quota of 5,000 used", "at 2026-12-25 09:11: quota of 70 used", True),
        ("loading\nError: 7 tests failed\n    at run (/a.js:1)", "compiling\nError: 9 tests failed", True),
        ("connection refused", "connection reset", False),
        ("", None, True),
    ],
)
def test_which_errors_are_alike(one: str, other: str | None, alike: bool) -> None:
    """What differs from failure to failure is taken out of the line that tells."""
    assert (cause_of(one) == cause_of(other)) is alike
    assert telling_line(one)


def test_titles_of_briefs() -> None:
    """A task is about what its brief calls itself, else about its first text, else about its beginning."""
    briefs = [{"z": 1, "title": 'A "b"\nc'}, {"other": "text"}, {"n": 7}, {}, {"prompt": "long " * 2_000}]
    titles = [of_beginning(json.dumps(brief, separators=(",", ":"))[:4_000]) for brief in briefs]
    assert titles[:4] == ['A "b" c', "text", '{"n":7}', ""]
    assert titles[4].startswith("long long")
    assert titles[4].endswith("…")


def test_requeues_many_and_undoes_it(town: StoreHarness) -> None:
    """Dead tasks go on as new ones, in as many transactions as it takes, once; undone, those that nobody has
    claimed are cancelled, and the dead ones need somebody again.
    """
    number = TASKS_PER_CHANGE_MAX + 1
    town.store.enqueue_batch({"queue": "q", "kind": "k", "brief": {"n": n}} for n in range(number))
    while lease := town.store.claim("q", "w"):
        town.fail(lease)
    dead = [task.task_id for task in town.store.find_tasks(state="dead", limit=1_000).tasks]
    done = town.store.requeue_tasks([*dead, "nobody", town.enqueue("other")])
    assert list(done.requeued) == dead
    assert sorted(done.passed_over.values()) == ["no such task", "the task is ready, not dead or cancelled"]
    again = town.store.requeue_tasks(dead[:1])
    assert again.passed_over == {dead[0]: f"already requeued as {done.requeued[dead[0]]}"}
    assert town.store.failures() == []
    taken = town.claim()
    assert town.store.change(done.change_id).requeued == done.requeued

    undone = town.store.undo_change(done.change_id)

    assert len(undone.cancelled) == number - 1
    assert undone.passed_over == {taken.task_id: "a worker has claimed it"}
    assert undone.requeued == {}
    assert town.store.failures()[0].count == number - 1


def test_a_requeued_task_keeps_what_it_was_given(town: StoreHarness) -> None:
    """Requeued with others or alone, a task keeps its title and its checkpoint."""
    for requeue in (lambda one: town.store.requeue_tasks([one]).requeued[one], town.store.requeue):
        lease = town.leased(title="Ours", brief={"title": "The brief's"})
        town.store.heartbeat(lease.task_id, lease.fencing_token, checkpoint={"page": 7})
        town.fail(lease)
        assert town.store.overview(state="dead").tasks[-1].requeued_as is None
        new = requeue(lease.task_id)
        assert town.store.overview(state="dead").tasks[-1].requeued_as == new
        told = town.store.handover(new)
        assert (told.title, told.checkpoint) == ("Ours", {"page": 7})
        town.ok(town.claim())


def test_cancels_many_and_undoes_it(town: StoreHarness) -> None:
    """Tasks end with all under them, each once, whoever is named with whom; undone, their work is on the
    queue again and waits for what it waited for.
    """
    lease = town.leased()
    children = town.store.split(lease.task_id, 1, [{"brief": {}}, {"brief": {}}])
    basis = town.enqueue("other")
    waiting = town.enqueue("other", depends_on=[basis], brief={"after": "basis"})
    delayed = town.enqueue(delay_seconds=500)
    done = town.store.cancel_tasks([children[0], lease.task_id, waiting, delayed, lease.task_id], "enough")
    assert sorted(done.cancelled) == sorted([children[0], lease.task_id, waiting, delayed])
    assert done.descendants == 1
    assert {town.state(one) for one in (*children, lease.task_id, waiting, delayed)} == {"cancelled"}
    assert town.store.cancel_tasks([waiting], "again").passed_over == {waiting: "the task is already cancelled"}

    requeued = town.store.undo_change(done.change_id)

    assert requeued.requeued.keys() == {lease.task_id, waiting, delayed}
    new = town.store.task(requeued.requeued[waiting])
    assert (new.state, new.depends_on, new.brief) == ("waiting", [basis], {"after": "basis"})
    assert town.store.task(requeued.requeued[delayed]).not_before is not None
    town.ok(town.claim("other"))
    assert town.state(new.task_id) == "ready"
    assert town.store.verify().findings == []


def test_an_undo_keeps_the_order_of_tasks_and_their_ends(town: StoreHarness) -> None:
    """A chain that is longer than a transaction takes comes back as a chain, also a second time. Its first
    task still gets the output that it has waited for, and ends when it would have.
    """
    basis = town.leased()
    town.ok(basis)
    chain = [town.enqueue(depends_on=[basis.task_id], cancel_after_seconds=500)]
    for _ in range(TASKS_PER_CHANGE_MAX):
        chain.append(town.enqueue(depends_on=chain[-1:]))
    ends = town.store.task(chain[0]).cancel_at

    for order in (reversed, iter):
        change = town.store.cancel_tasks(order(chain), "a slip")
        requeued = town.store.undo_change(change.change_id).requeued
        chain = [requeued[one] for one in chain]
        before = [basis.task_id, *chain[:-1]]
        assert [town.store.task(one).depends_on for one in chain] == [[one] for one in before]
        assert town.store.backlog("q").ready == 1

    assert town.store.task(chain[0]).cancel_at == ends
    assert [one.task_id for one in town.claim().dependencies] == [basis.task_id]
    assert town.store.verify().findings == []


def test_dismisses_many_and_undoes_it(town: StoreHarness) -> None:
    """Dead tasks that need nobody stay as they are, and are failures no more until that is undone."""
    dead = [broken(town, "no such branch") for _ in range(3)]
    before = town.store.task(dead[0])
    done = town.store.dismiss_tasks([*dead[:2], town.enqueue("other")])
    assert done.dismissed == dead[:2]
    assert [*done.passed_over.values()] == ["the task is ready, not dead"]
    assert [group.count for group in town.store.failures()] == [1]
    after = town.store.task(dead[0])
    assert (after.state, after.last_error, after.updated_at) == ("dead", "no such branch", before.updated_at)
    assert town.store.undo_change(done.change_id).recalled == dead[:2]
    assert town.store.task(dead[0]) == before
    assert town.store.verify().findings == []


def test_only_operators_change_many(town: StoreHarness) -> None:
    """Requeuing and cancelling many needs an admin key, which must hold what it changes."""
    dead = broken(town, "no", "other")
    key, admin = town.key(), town.key(scopes=["admin"], queues=["q"])
    refused(town, "scope_denied", key.requeue_tasks, [dead])
    refused(town, "scope_denied", key.cancel_tasks, [dead], "why")
    refused(town, "scope_denied", key.change, NOBODY)
    refused(town, "scope_denied", key.dismiss_tasks, [dead])
    refused(town, "invalid_request", admin.dismiss_tasks, [""])
    refused(town, "invalid_request", admin.requeue_tasks, "t")
    refused(town, "invalid_request", admin.cancel_tasks, [dead], "x" * 9_000)
    refused(town, "invalid_request", admin.change, "c_1")
    assert admin.requeue_tasks([dead]).passed_over == {
        dead: "the API key does not grant access to this queue"
    }
    assert town.store.change(NOBODY).requeued == {}


def test_who_works_on_what(town: StoreHarness) -> None:
    """Each worker is told with the tasks that it holds and its last sign of life; one that fell silent stays
    for an hour.
    """
    lease = town.leased(brief={"title": "dig"})
    town.world.pass_seconds(LAPSE / 2)
    [worker] = town.store.workers()
    [task] = worker.tasks
    assert (worker.worker, worker.lapsed_at, task.title) == ("w", None, "dig")
    assert task.claimed_at == task.heard_at == lease.claimed_at
    town.world.pass_seconds(LAPSE)
    town.store.reap()
    lapsed_at = town.now()
    [worker] = town.store.workers()
    assert (worker.tasks, worker.lapsed_at, worker.lapses) == ([], lapsed_at, 1)
    town.world.pass_seconds(3_601)
    assert town.store.workers() == []


def test_what_jobs_cost(town: StoreHarness) -> None:
    """Costs are added up by queue, worker, model and day, for jobs whose lease lives and for others."""
    for worker, queue, cost in (("ann", "q", 0.5), ("ann", "other", 0.25), ("bob", "q", None)):
        town.enqueue(queue)
        lease = town.claim(queue, worker)
        name = town.name("job")
        town.store.register_job(lease.task_id, lease.fencing_token, name, "m")
        usage = {"input_tokens": 7, "output_tokens": 3, "cached_input_tokens": 5}
        town.store.update_job(name, "completed", usage=usage, cost_usd=cost)
        if worker == "ann":
            town.ok(lease)
        town.world.pass_seconds(LAPSE / 2)
    costs = town.store.costs()
    assert (costs.total_usd, costs.tokens, costs.looked, costs.whole) == (0.75, 30, 3, True)
    assert [(one.name, one.cost_usd, one.unpriced) for one in costs.workers] == [
        ("ann", 0.75, 0),
        ("bob", 0, 1),
    ]
    assert [(one.name, one.cost_usd) for one in costs.queues] == [("q", 0.5), ("other", 0.25)]
    assert [one.name for one in costs.days] == [town.now()[:10]]
    assert town.store.costs("other").total_usd == 0.25
    assert town.store.costs(since=town.after(1)).looked == 0


def test_finds_tasks_by_id_prefix(town: StoreHarness) -> None:
    """Matches come in id order, combine with other filters and pages, and respect the key's queues."""
    for task_id, queue in (
        ("a_2", "q"),
        ("a_1", "other"),
        ("a_3", "q"),
        ("ab", "q"),
        ("A_4", "q"),
        ("a", "q"),
    ):
        town.enqueue(queue, task_id=task_id)
    find = town.store.find_tasks

    first = find(id_prefix="a_", limit=2)
    assert ids(first) == ["a_1", "a_2"]
    assert ids(find(id_prefix="a_", after=first.next)) == ["a_3"]
    assert ids(find(id_prefix="a_", queue="other")) == ["a_1"]
    assert ids(find(id_prefix="a_", state="dead")) == []
    assert town.store.count_tasks(id_prefix="a") == 5
    limited = town.store.as_key(town.store.issue_key(name="reader", queues=["q"]).key)
    assert ids(limited.find_tasks(id_prefix="a_")) == ["a_2", "a_3"]
