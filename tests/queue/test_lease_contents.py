"""The children, dependencies and inputs that a lease contains."""

from __future__ import annotations

import pytest

from tessera.queue.models import Outcome
from tests.support.harness import StoreHarness
from tests.support.refusals import dump

MIB = 1 << 20


def text_of(size: int) -> str:
    """Build a string whose canonical JSON has this many bytes."""
    return "x" * (size - 2)


def family_of(harness: StoreHarness, sizes: list[int]) -> list[Outcome]:
    """Return the children on a parent's lease after they finish with outputs of these sizes."""
    harness.leased(task_id="p", kind="p")
    harness.store.split("p", 1, [{"brief": {}, "kind": "c"} for _ in sizes])
    for size in sizes:
        harness.ok(harness.claim(kinds=["c"]), text_of(size))
    return harness.claim().children


@pytest.mark.parametrize(
    ("sizes", "carried"),
    [
        ([MIB] * 4, [True] * 4),
        ([MIB] * 5, [True] * 4 + [False]),
        ([MIB, MIB, MIB, MIB - 2, 2, 2], [True] * 5 + [False]),
        ([MIB, MIB, MIB, MIB - 1, 2, MIB], [True] * 4 + [False, False]),
    ],
)
def test_outputs_share_four_mebibytes(harness: StoreHarness, sizes: list[int], carried: list[bool]) -> None:
    """Outputs are included in order up to 4 MiB in total. The rest are replaced by their result ids."""
    children = family_of(harness, sizes)
    assert [child.output is not None for child in children] == carried
    for child, size in zip(children, sizes, strict=True):
        (result,) = harness.store.results(child.task_id)
        assert (child.result_id, child.output_sha256) == (result.result_id, result.sha256)
        assert child.output in (None, text_of(size))
        assert result.output == text_of(size)


def test_children_and_dependencies_share_them(harness: StoreHarness) -> None:
    """Children and dependencies share one size allowance, children first."""
    firsts = []
    for _ in range(2):
        lease = harness.leased(kind="first")
        harness.ok(lease, text_of(MIB))
        firsts.append(lease.task_id)
    harness.enqueue(task_id="p", kind="p", depends_on=firsts)
    assert [one.output is not None for one in harness.claim().dependencies] == [True, True]
    harness.store.split("p", 1, [{"brief": {}, "kind": "c"}] * 3)
    for _ in range(3):
        harness.ok(harness.claim(kinds=["c"]), text_of(MIB))
    lease = harness.claim()
    assert [one.output is not None for one in lease.children] == [True] * 3
    assert [one.output is not None for one in lease.dependencies] == [True, False]


def test_an_output_of_null_is_not_no_output(harness: StoreHarness) -> None:
    """A success whose output is null has a hash and a result; a task without a success has neither."""
    harness.ok(harness.leased(task_id="null"), None)
    harness.store.cancel(harness.enqueue(task_id="none"), "r")
    harness.enqueue(depends_on=["null", "none"])
    null, none = harness.claim().dependencies
    assert (null.output, none.output, none.output_sha256, none.result_id) == (None, None, None, None)
    assert null.output_sha256 is not None
    assert null.result_id is not None


def test_only_successes_are_outputs(harness: StoreHarness) -> None:
    """A failed attempt's output is not included. A later success is, and a dead task has none."""
    harness.queue("q", max_attempts=2)
    harness.enqueue(task_id="late", kind="x")
    harness.store.submit("late", harness.claim().fencing_token, "of the failure", "i1", ok=False)
    harness.ok(harness.claim(), "of the success")
    harness.dead(task_id="dead", kind="x")
    harness.enqueue(depends_on=["late", "dead"])
    assert [one.output for one in harness.claim().dependencies] == ["of the success", None]


def test_dependencies_are_shown_oldest_first(harness: StoreHarness) -> None:
    """Every lease lists dependencies in creation order, not in the order they were named."""
    made = [harness.enqueue(task_id=name, kind="x") for name in ("z", "a", "m")]
    harness.enqueue(task_id="d", depends_on=["a", "m", "z"])
    for _ in made:
        harness.ok(harness.claim())
    for token in (1, 2):
        assert [one.task_id for one in harness.claim().dependencies] == made
        harness.store.release("d", token)


def test_inputs_are_all_there(harness: StoreHarness) -> None:
    """All inputs are included, each up to 1 MiB, with no total limit."""
    task_id = harness.enqueue()
    for token in range(1, 7):
        harness.claim()
        harness.store.park(task_id, token, "r")
        harness.store.resume(task_id, text_of(MIB))
    assert [len(one.input) for one in harness.claim().inputs] == [MIB - 2] * 6


def test_a_plain_task_reads_no_more_than_its_row(harness: StoreHarness) -> None:
    """A task that never waited for anything carries three empty lists."""
    lease = harness.leased()
    assert (lease.children, lease.dependencies, lease.inputs) == ([], [], [])
    assert dump(harness.path)["task_deps"] == []
