"""The order and the dependencies of a plan's tasks."""

from __future__ import annotations

import pytest

from tessera.core.errors import InvalidRequest
from tessera.plans import preview, tasks
from tessera.plans.model import DONE, DROPPED, Item, Plan
from tests.plans.sample_plans import item, phases, plan_of


def waits(plan: Plan) -> list[str]:
    """Return each task in order, such as "C: A B" for a task that waits for two others."""
    planned = tasks.of(plan, "q")
    titles = {task.task_id: task.item.title for task in planned}
    return [
        " ".join([f"{task.item.title}:", *map(titles.__getitem__, task.request.get("needs", ()))])
        for task in planned
    ]


def test_order_follows_dependencies_and_then_priorities() -> None:
    items = item("A", "c"), item("B"), item("C"), item("D", "K1", priority=5), item("E", key="K1", priority=1)
    assert waits(plan_of(*items)) == ["E:", "D: E", "B:", "C:", "A: C"]
    assert waits(plan_of(*items, is_sequential=True)) == ["E:", "D: E", "B: D", "C: B", "A: C"]


def test_skipped_dependencies_pass_on_what_they_wait_for() -> None:
    done = item("B", "A", skipped=DONE)
    dropped = item("X", skipped=DROPPED)
    old_cycle = item("Y", "Z", "gone", skipped=DONE), item("Z", "Y", skipped=DONE)
    plan = plan_of(item("A"), done, dropped, *old_cycle, item("C", "B", "X", "Y"))
    assert waits(plan) == ["A:", "C: A"]
    assert preview.warnings(plan) == [
        "warning: plan.md:6: 'C' does not wait for 'X', which is skipped (dropped)"
    ]


@pytest.mark.parametrize(("is_group", "last"), [(False, ["P: B", "Z: P"]), (True, ["Z: B"])])
def test_a_parent_ends_after_its_parts(is_group: bool, last: list[str]) -> None:
    parent = item("P", "S", "A", is_group=is_group)
    parts = item("A", parent=parent), item("B", "A", parent=parent)
    assert waits(plan_of(item("S"), parent, *parts, item("Z", "P"))) == ["S:", "A: S", "B: A S", *last]


@pytest.mark.parametrize(
    ("items", "error"),
    [
        ([item("A", "C"), item("B", "C"), item("C", "B")], r"3: .* cycle: 'C' \(plan.md:3\) -> 'B' .* 'C'"),
        ([item("A", "A")], "1: .* cycle"),
        ([item("A"), item("B", "T9")], "2: 'B' depends on 'T9', but no item"),
        ([item("A"), item("A"), item("B", "A")], "3: .* ambiguous: .* plan.md:1 and plan.md:2"),
        ([item("A"), item("B", alone=["path:src/*.py"])], r"2: alone\[0\]: "),
        ([item("A", alone=[f"port:{n}" for n in range(33)])], "1: alone: "),
        ([item("A", effect_class="loud")], "1: effect: "),
        ([item("A", body="x" * (1 << 20))], "1: the item is larger than"),
    ],
)
def test_mistakes_name_their_line(items: list[Item], error: str) -> None:
    with pytest.raises(InvalidRequest, match=f"^plan.md:{error}"):
        tasks.of(plan_of(*items), "q")


def test_a_reference_may_lead_out_of_an_excerpt() -> None:
    plan = plan_of(item("A", "OTHER-1"), is_excerpt=True)
    assert waits(plan) == ["A:"]
    assert "'OTHER-1', which is not in this file" in preview.warnings(plan)[0]


@pytest.mark.costly
def test_large_phases_need_a_linear_number_of_dependencies() -> None:
    plan = phases(1_001)
    planned = tasks.of(plan, "q")
    after = {task.task_id: task.request.get("needs", []) for task in planned}
    assert max(map(len, after.values())) == 100
    assert sum(map(len, after.values())) == 2 * 1_001 + 10
    awaited = list(after[planned[-1].task_id])
    for task_id in awaited:
        awaited += after[task_id]
    assert set(awaited) >= {task.task_id for task in planned[:1_001]}
    assert "#2002 Step 1000  (line 2004; after 1,001 tasks)" in preview.tree(plan, planned)
    assert "2,002 new" in preview.summary("plan.md", plan, planned)


def test_a_brief_has_bounded_context() -> None:
    parent = item("Login", body="A note.\n" * 2_000)
    part = item("Form", parent=parent, body="Two fields.", headings=("Site", "Frontend"), key="1.1")
    text = tasks.of(plan_of(parent, part), "q")[0].request["brief"]["do"]
    context = "Section: Site > Frontend\nItem: 1.1\n\nIt is a part of: Login\n\nA note."
    assert text.startswith(f"Form\n\nTwo fields.\n\n{context}")
    assert len(text) < tasks.CONTEXT_CHARS_MAX + 200
