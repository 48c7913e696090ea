"""Errors from `enqueue`, tested on both sides of each limit."""

from __future__ import annotations

from typing import Any

import pytest

from tessera.core.names import PATH_WORDS
from tests.support.harness import StoreHarness
from tests.support.refusals import refused

MIB = 1 << 20
DAYS_30 = 30 * 24 * 3_600
TASK_IDS = ["a", "Z", "0", "a" * 128, "a.b:c_d-e", "9:", "Claim", "claims", "claim:1", "t_1", "nightly:02:00"]
NO_TASK_IDS = [
    "", "a" * 129, "_a", ".a", ":a", "-a", "a b", "a/b", "a?b", "a%62", "a\n", "\na", "a\r", "a\x00", "é",
    "a\u0301", "\uff41", "\u0661", "*", "..", "a\u200b", "a#b", "claim\n",
]  # fmt: skip
NO_TRACES = [
    "", "00", "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01", "00-" + "a" * 32 + "-" + "b" * 16,
    "00-" + "a" * 32 + "-" + "b" * 16 + "-01\n", "00-" + "g" * 32 + "-" + "b" * 16 + "-01", 1, {},
]  # fmt: skip


def spec(**changes: Any) -> dict[str, Any]:
    """Build a task spec with some fields overridden."""
    return {"queue": "q", "kind": "k", "brief": {}, **changes}


@pytest.mark.costly
@pytest.mark.parametrize("task_id", TASK_IDS)
def test_task_ids(harness: StoreHarness, task_id: str) -> None:
    """An id of the specified pattern is taken as it is."""
    assert harness.store.enqueue(spec(task_id=task_id)) == task_id == harness.claim().task_id


def test_invalid_task_id(harness: StoreHarness) -> None:
    """The whole id must match the pattern, and words reserved by HTTP routes are rejected."""
    for task_id in [*NO_TASK_IDS, *PATH_WORDS.split("|"), 1, {}]:
        refused(harness, "invalid_request", harness.store.enqueue, spec(task_id=task_id))
        refused(harness, "invalid_request", harness.store.enqueue, spec(depends_on=[task_id]))


def brief_of(size: int, character: str) -> dict[str, str]:
    """Build a brief whose canonical JSON has exactly this many bytes."""
    room = size - len('{"b":""}')
    width = len(character.encode())
    return {"b": character * (room // width) + "x" * (room % width)}


@pytest.mark.costly
@pytest.mark.parametrize("character", ["x", "é", "€", "\U0001f600"])
def test_the_size_of_a_brief(harness: StoreHarness, character: str) -> None:
    """A brief is limited to 1 MiB of canonical bytes, not characters."""
    brief = brief_of(MIB, character)
    assert harness.store.task(harness.store.enqueue(spec(brief=brief))).brief == brief
    refusal = refused(
        harness, "invalid_request", harness.store.enqueue, spec(brief=brief_of(MIB + 1, character))
    )
    assert refusal.detail.startswith("brief")


def test_the_size_of_a_brief_is_that_of_its_canonical_form(harness: StoreHarness) -> None:
    """White space and escapes that the canonical text does not have do not count."""
    loose = '{"queue":"q","kind":"k","brief":{ "b" :  "' + "\\u00e9" * (MIB // 4) + '"}}'
    harness.raw("enqueue", loose.encode())
    assert harness.store.claim("q", "w").brief == {"b": "é" * (MIB // 4)}


def test_a_brief_is_an_object(harness: StoreHarness) -> None:
    """A brief must be a JSON object."""
    for brief in [None, [], "{}", 0, 1.5, True, [{}]]:
        refused(harness, "invalid_request", harness.store.enqueue, spec(brief=brief))


UNSAYABLE: list[Any] = [
        (float("nan"), "brief.a[1]"), (float("inf"), "brief.a[1]"), (2**53, "brief.a[1]"),
        (-(2**53), "brief.a[1]"), (1e16, "brief.a[1]"), ("\ud800", "brief.a[1]"), (10**5_000, "brief.a[1]"),
        (b"bytes", "brief.a[1]"), ({1: 2}, "brief.a[1]"),
    ]  # fmt: skip


def test_a_brief_that_json_cannot_represent(harness: StoreHarness) -> None:
    """NaN, infinities, unsafe integers and invalid Unicode are rejected with their path."""
    for value, path in UNSAYABLE:
        refusal = refused(harness, "invalid_request", harness.store.enqueue, spec(brief={"a": [0, value]}))
        assert path in refusal.detail


@pytest.mark.parametrize("levels", [499, 500])
def test_the_depth_of_a_brief(harness: StoreHarness, levels: int) -> None:
    """A brief may be nested 500 levels deep and not one more."""
    inside: object = 1
    for _ in range(levels):
        inside = [inside]
    if levels == 499:
        harness.store.enqueue(spec(brief={"a": inside}))
    else:
        refused(harness, "invalid_request", harness.store.enqueue, spec(brief={"a": inside}))


@pytest.mark.parametrize(("priority", "beyond"), [(1_000, 1_001), (-1_000, -1_001)])
def test_the_bounds_of_a_priority(harness: StoreHarness, priority: int, beyond: int) -> None:
    """A priority lies between -1000 and 1000 and is an integer."""
    assert harness.store.task(harness.store.enqueue(spec(priority=priority))).priority == priority
    for other in (beyond, 1.5, "1", True, 2**63):
        refused(harness, "invalid_request", harness.store.enqueue, spec(priority=other))


def test_the_bounds_of_a_delay(harness: StoreHarness) -> None:
    """A delay is a number of seconds from 0 to thirty days."""
    task = harness.store.task(harness.store.enqueue(spec(delay_seconds=DAYS_30)))
    assert task.not_before == harness.after(DAYS_30)
    for beyond in (DAYS_30 + 0.001, DAYS_30 + 1, -0.001, -1, "1", None, True, float("inf"), float("nan")):
        refused(harness, "invalid_request", harness.store.enqueue, spec(delay_seconds=beyond))


def test_how_many_dependencies_a_task_may_have(harness: StoreHarness) -> None:
    """A list of more than 100 dependencies is rejected, even if it has duplicates."""
    ids = [harness.enqueue() for _ in range(101)]
    task = harness.store.task(harness.store.enqueue(spec(depends_on=ids[:100])))
    assert (task.pending_deps, task.depends_on) == (100, ids[:100])
    refused(harness, "invalid_request", harness.store.enqueue, spec(depends_on=ids))
    refused(harness, "invalid_request", harness.store.enqueue, spec(depends_on=ids[:1] * 101))


def test_invalid_traceparent(harness: StoreHarness) -> None:
    """A trace context must have the W3C format."""
    for trace in NO_TRACES:
        refused(harness, "invalid_request", harness.store.enqueue, spec(traceparent=trace))


NO_EFFECTS: list[Any] = ["", "READ", "write", "all", "*", "read\n", None, 0, ["read"]]


def test_invalid_effect_class(harness: StoreHarness) -> None:
    """An unknown effect class is rejected without being echoed in the error."""
    for effect in NO_EFFECTS:
        refusal = refused(harness, "invalid_request", harness.store.enqueue, spec(effect_class=effect))
        assert "'all'" not in refusal.detail


def test_an_unknown_queue(harness: StoreHarness) -> None:
    """A queue must be defined first, for keys that would not cover it as well."""
    refused(harness, "not_found", harness.store.enqueue, spec(queue="none"))
    refused(harness, "not_found", harness.key(queues=["q"]).enqueue, spec(queue="none"))


@pytest.mark.parametrize("depends_on", [["none"], ["known", "none"], ["none", "known"], ["new"]])
def test_an_unknown_dependency(harness: StoreHarness, depends_on: list[str]) -> None:
    """A missing dependency rejects the task, including a dependency on the task itself."""
    harness.enqueue(task_id="known")
    refusal = refused(harness, "not_found", harness.store.enqueue, spec(task_id="new", depends_on=depends_on))
    assert "depends_on" in refusal.detail
    refused(harness, "not_found", harness.store.task, "new")


def test_outside_the_grant(harness: StoreHarness) -> None:
    """The key must cover the queue, the kind, and the queue of every dependency."""
    harness.queue("other")
    far = harness.enqueue("other")
    key = harness.key(queues=["q"], kinds=["k"])
    refused(harness, "forbidden", key.enqueue, spec(queue="other"))
    refused(harness, "forbidden", key.enqueue, spec(kind="x"))
    refusal = refused(harness, "forbidden", key.enqueue, spec(depends_on=[far]))
    assert far not in refusal.detail
    assert "other" not in refusal.detail


def test_effect_classes_and_admin(harness: StoreHarness) -> None:
    """A key needs the effect class itself, and for the broad ones the admin scope as well."""
    reader = harness.key()
    writer = harness.key(effect_classes=["read", "write-internal", "write-repo"])
    admin = harness.key(scopes=["admin"], effect_classes=["read"])
    refused(harness, "scope_denied", reader.enqueue, spec(effect_class="write-internal"))
    refused(harness, "scope_denied", writer.enqueue, spec(effect_class="write-repo"))
    refused(harness, "scope_denied", writer.enqueue, spec(effect_class="public"))
    refused(harness, "scope_denied", admin.enqueue, spec(effect_class="write-repo"))
    grant = {"effect_classes": ["public"]}
    approval = harness.store.issue_approval(**grant).approval
    public = harness.key(**grant, approval=approval)
    refused(harness, "scope_denied", public.enqueue, spec(effect_class="public"))


def test_an_id_of_another_queue(harness: StoreHarness) -> None:
    """An id used in another queue is a conflict that reveals nothing about the other task."""
    harness.queue("other")
    harness.enqueue("other", task_id="taken", brief={"secret": 1})
    for store in (harness.store, harness.key(queues=["q"])):
        refusal = refused(harness, "idempotency_conflict", store.enqueue, spec(task_id="taken"))
        assert "other" not in refusal.detail.replace("another", "")
        assert "secret" not in refusal.detail
