"""Loading a workflow from the store, folding it, and dividing a task's life into phases."""

from __future__ import annotations

from itertools import combinations
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.access.grants import Caller
from tessera.core.errors import NotFound
from tessera.monitoring.workflows import details, members
from tessera.monitoring.workflows.details import AskHistory
from tessera.monitoring.workflows.folding import fold, levels
from tessera.monitoring.workflows.members import Member
from tessera.server.pages.task_pages import timeline
from tessera.server.pages.task_pages.workflow_graph import draw
from tessera.server.pages.time_axis import TimeAxis
from tessera.testing import World
from tests.monitoring.workflows.workflow_queries import read, workflow
from tests.support.harness import StoreHarness

DAY = 86_400


def member(kind: str = "k", parent: Member | None = None, after: Any = (), state: str = "done") -> Member:
    """Build a task of a workflow."""
    made = Member(0, "t", kind, state, 0, 0, 0, parent=parent, dependencies=list(after))
    if parent:
        parent.children.append(made)
    return made


def test_a_requeued_task_appears_once(harness: StoreHarness) -> None:
    """Every member leads to the same workflow, in which replacements inherit links and costs."""
    store = harness.store
    queue = harness.queue("once", max_attempts=1)
    parent = harness.leased(queue)
    good, bad = store.split(parent.task_id, parent.fencing_token, [{"brief": {}}] * 2)
    for _ in range(2):
        lease = harness.claim(queue)
        store.record_steps(lease.task_id, lease.fencing_token, [{"key": "s", "name": "s", "cost_usd": 1.0}])
        (harness.ok if lease.task_id == good else harness.fail)(lease)
    harness.fail(harness.claim(queue))
    (cause,) = (each for each in workflow(harness, good).members if each.is_cause)
    remarks = read(harness, details.details, details.AskDetails([cause], [])).remarks
    assert (cause.task_id, remarks) == (bad, {cause.serial: "it failed"})
    new = store.requeue_tasks(task_ids=[bad], downstream=True).requeued

    for task_id in (parent.task_id, good, bad, *new.values()):
        flow = workflow(harness, task_id)
        root, *children = flow.members
        assert (root.task_id, root.children, flow.cost_usd) == (new[parent.task_id], children, 2.0)
        assert {each.task_id: each.cost_usd for each in children} == {good: 1.0, new[bad]: 1.0}


def test_a_requeue_from_scratch_leaves_the_old_children_out(harness: StoreHarness) -> None:
    """The replacement creates its own children, so the old ones would be counted twice."""
    queue = harness.queue("once", max_attempts=1)
    parent = harness.leased(queue)
    harness.store.split(parent.task_id, parent.fencing_token, [{"brief": {}}])
    harness.ok(harness.claim(queue))
    harness.fail(harness.claim(queue))
    new = harness.store.requeue_tasks(task_ids=[parent.task_id], from_scratch=True).requeued

    assert [each.task_id for each in workflow(harness, parent.task_id).members] == list(new.values())


def test_hidden_and_distant_tasks_are_omitted(harness: StoreHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """A key sees no task in another queue, nor what such a task links to. Truncation is reported."""
    first = harness.enqueue()
    secret = harness.enqueue(harness.queue("secret"), depends_on=[first])
    last = harness.enqueue(depends_on=[secret])
    whole = workflow(harness, last)
    seen = workflow(harness, last, Caller(queues=frozenset({"q"})))
    monkeypatch.setattr(members, "MEMBERS_MAX", 2)
    cut = workflow(harness, last)

    assert [([m.task_id for m in f.members], f.has_hidden, f.is_truncated) for f in (whole, seen, cut)] == [
        ([first, secret, last], False, False),
        ([last], True, False),
        ([secret, last], False, True),
    ]


def test_similar_tasks_fold_across_levels() -> None:
    """Sixty children with twenty children each are two nodes, which name the tasks that need attention."""
    root = member("root")
    children = [member("child", root) for _ in range(60)]
    leaves = [member("leaf", child) for child in children for _ in range(20)]
    leaves[5].state = "parked"
    leaves[900].state = "dead"
    nodes = fold([root, *children, *leaves])

    assert [(node.kinds, node.depth, node.counts) for node in nodes] == [
        ("root", 0, {"done": 1}),
        ("child", 1, {"done": 60}),
        ("leaf", 2, {"done": 1_198, "parked": 1, "dead": 1}),
    ]
    assert nodes[2].urgent == [leaves[900], leaves[5]]


@pytest.mark.parametrize(
    ("length", "breadth", "kinds"), [(2_000, 1, 1), (300, 1, 300), (3, 200, 600), (6, 3, 2)]
)
def test_any_shape_has_few_nodes_that_do_not_overlap(length: int, breadth: int, kinds: int) -> None:
    """Long chains and wide graphs lose no task, and every dependency between nodes is drawn."""
    tasks: list[Member] = []
    for number in range(length * breadth):
        after = tasks[max(0, number - 2 * breadth) : number - number % breadth][-4:]
        tasks.append(member(f"k{number % kinds}", after=after))
    nodes = fold(tasks)
    graph = draw(nodes)

    assert len(nodes) <= 18
    assert sum(len(node.members) for node in nodes) == len(tasks)
    assert len(graph.edges) == sum(len(node.dependencies) for node in nodes)
    for a, b in combinations(graph.boxes, 2):
        assert max(a.x, b.x) >= min(a.x + a.width, b.x + b.width) or max(a.y, b.y) >= min(
            a.y + a.height, b.y + b.height
        )
    assert levels({1: [2], 2: [1], 3: [2]}).keys() == {1, 2, 3}  # folds can depend on each other


def test_a_timeline_shows_short_steps_beside_a_long_wait(harness: StoreHarness) -> None:
    """Attempts and waits alternate, a thousand steps share a row, and three days take little room."""
    store = harness.store
    queue = harness.queue("long", lease_seconds=600)
    lease = harness.leased(queue)
    task_id = lease.task_id

    def record(*steps: dict[str, Any]) -> None:
        harness.world.pass_seconds(1)
        entries = [{"key": harness.name(), "duration_seconds": 1, **step} for step in steps]
        store.record_steps(task_id, lease.fencing_token, entries)
        store.heartbeat(task_id, lease.fencing_token)

    record({"name": "draft", "cost_usd": 0.5}, {"name": "scope", "kind": "internal"})
    store.park(task_id, lease.fencing_token, reason="May I?")
    harness.world.pass_seconds(3 * DAY)
    store.resume(task_id, True)
    lease = harness.claim(queue)
    for start in range(0, 1_000, 100):
        record(
            *({"name": f"page-{n}", "error": "torn" if n == 7 else None} for n in range(start, start + 100))
        )
    harness.fail(lease, "out of ink")
    history = read(harness, details.history, AskHistory(task_id))
    drawn = timeline.of_task(task_id, history, {lease.fencing_token: "out of ink"})
    draft = drawn.rows[1].bars[0]

    assert [(row.label, row.cost_usd, row.error) for row in drawn.rows[:6]] == [
        ("Attempt 1", 0.5, ""),
        ("draft", 0.5, ""),
        ("Needs you", 0, ""),
        ("Continued", 0, "out of ink"),
        ("page-#", 0, ""),
        ("page-7", 0, "torn"),
    ]
    assert [row.note for row in drawn.rows[3:5]] == ["failed · w", "1,000 steps · 1 s on average · 1 failed"]
    assert drawn.rows[2].seconds == pytest.approx(3 * DAY, abs=1)
    assert drawn.axis.place(draft.end) - drawn.axis.place(draft.start) > 5
    assert [width < 15 for _, width in drawn.axis.breaks] == [True]
    with pytest.raises(NotFound):
        read(harness, details.history, AskHistory(task_id), Caller(workspace_id="other"))


def test_many_similar_gaps_are_drawn_to_scale() -> None:
    """Only the idle time after a hundred evenly spaced results is shortened."""
    axis = TimeAxis((time, time) for time in (0, 10, *range(2 * 10**6, 202 * 10**6, 2 * 10**6), 10**11))

    assert len(axis.breaks) == 1
    assert axis.place(200 * 10**6) > 80


def test_missing_events_are_not_guessed(harness: StoreHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the search ends before a task's last event, the remaining time is unknown, not a running attempt."""
    lease = harness.leased()
    harness.world.pass_seconds(1)
    harness.ok(lease)
    monkeypatch.setattr(details, "TRANSITIONS_MAX", 2)

    assert read(harness, details.history, AskHistory(lease.task_id)).phases[-1].kind == "unknown"


def test_postgres_gives_the_same_answers(dsn: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """PostgreSQL has its own statements for members, links, remarks and events."""
    world = World()
    with tessera.open(dsn, runtime=world.runtime()) as store:
        harness = StoreHarness(world, Path(), store)
        harness.queue("q")
        test_a_requeued_task_appears_once(harness)
        test_a_timeline_shows_short_steps_beside_a_long_wait(harness)
        test_hidden_and_distant_tasks_are_omitted(harness, monkeypatch)
