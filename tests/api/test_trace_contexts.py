"""How the library propagates trace contexts to tasks."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from opentelemetry import trace
from opentelemetry.trace import NonRecordingSpan, SpanContext, TraceFlags

import tessera
from tessera.core import trace_context
from tessera.library import Tessera
from tessera.models import Raw
from tessera.queue.models import Claim, TaskBatch, TaskSpec
from tessera.queue.task_traces import of_tasks

GIVEN = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
OTHER = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00"
PLAIN = TaskSpec(queue="q", kind="k", brief=Raw(b"{}"))
NAMED = TaskSpec(queue="q", kind="k", brief=Raw(b"{}"), traceparent=OTHER)


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Tessera]:
    """A store with one queue."""
    with tessera.open(str(tmp_path / "s.db")) as opened:
        opened.define_queue("q")
        yield opened


def claimed(store: Tessera) -> str | None:
    """Claim the next task and return its trace context."""
    lease = store.claim("q", "w")
    assert lease is not None
    return lease.traceparent


def test_tasks_keep_their_own_traceparent() -> None:
    """An incoming trace is applied only to tasks that have none, whether single or in a batch."""
    claim = Claim(worker="w", queue="q")
    batch = of_tasks(TaskBatch(tasks=[PLAIN, NAMED]), GIVEN)

    assert getattr(of_tasks(PLAIN, GIVEN), "traceparent", None) == GIVEN
    assert of_tasks(NAMED, GIVEN) is NAMED
    assert isinstance(batch, TaskBatch)
    assert [task.traceparent for task in batch.tasks] == [GIVEN, OTHER]
    assert of_tasks(claim, GIVEN) is claim
    assert of_tasks(PLAIN, None) is PLAIN


@pytest.mark.parametrize("text", [None, "", "00-0-0-0", GIVEN.upper(), f"{GIVEN}\n", f" {GIVEN}"])
def test_malformed_trace_context_is_ignored(text: str | None) -> None:
    """A value that is not a W3C `traceparent` is ignored."""
    assert trace_context.well_formed(text) is None
    assert trace_context.well_formed(GIVEN) == GIVEN


def test_enqueue_inherits_the_trace_context(store: Tessera) -> None:
    """A task enqueued inside a trace context inherits it; tasks before and after do not."""
    store.enqueue(queue="q", kind="k", brief={})
    with trace_context.carrying(GIVEN):
        store.enqueue(queue="q", kind="k", brief={})
        store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}, "traceparent": OTHER}])
    store.enqueue(queue="q", kind="k", brief={})

    assert [claimed(store) for _ in range(4)] == [None, GIVEN, OTHER, None]


def test_current_span_takes_precedence(store: Tessera) -> None:
    """The current OpenTelemetry span takes precedence over an inherited trace context."""
    context = SpanContext(0x1234, 0x56, is_remote=False, trace_flags=TraceFlags(1))
    with trace_context.carrying(GIVEN), trace.use_span(NonRecordingSpan(context)):
        store.enqueue(queue="q", kind="k", brief={})
    with trace_context.carrying(GIVEN):
        store.enqueue(queue="q", kind="k", brief={})

    assert [claimed(store) for _ in range(2)] == [f"00-{0x1234:032x}-{0x56:016x}-01", GIVEN]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (GIVEN.replace("0af7651916cd43dd8448eb211c80319c", "0" * 32), None),
        (GIVEN.replace("b7ad6b7169203331", "0" * 16), None),
        (f"ff{GIVEN[2:]}", None),
        (f"{GIVEN}-more", None),
        (f"01{GIVEN[2:]}-more", GIVEN),
    ],
)
def test_zero_ids_are_ignored_and_later_versions_are_accepted(text: str, expected: str | None) -> None:
    """All-zero ids and version ff are ignored. For later versions, the first four fields are used."""
    assert trace_context.well_formed(text) == expected


def test_a_partly_imported_opentelemetry_provides_no_context(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(trace, "get_current_span")
    assert trace_context.current() is None
