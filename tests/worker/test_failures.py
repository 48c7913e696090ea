"""Tracebacks, typed outputs, and mistakes in setting up a worker."""

from __future__ import annotations

import asyncio
import dataclasses
from datetime import date

import msgspec
import pydantic
import pytest

from tessera.errors import InvalidRequest, TaskFailed
from tessera.worker import Failed, Worker


def test_a_traceback_follows_the_transcript(backend, monkeypatch, caplog) -> None:
    """It has causes and groups, but no secrets, local variables or frames of the worker."""
    monkeypatch.setenv("PROVIDER_API_KEY", secret := "quite-" + "confidential")
    task_id = backend.enqueue()
    worker = backend.worker(listener=None)

    def look_up(local):
        try:
            return {}[secret]
        except KeyError as error:
            return error

    @worker.handles()
    def handler(lease, context):
        context.append_transcript(1, [{"kind": "message", "text": "Starting."}])
        raise ValueError("outer") from ExceptionGroup("several", [look_up("private" + "-value")])

    report = worker.run_once()

    first, entry = backend.owner.transcript(task_id).entries
    assert (first.text, entry.label, entry.text) == ("Starting.", "traceback", report.traceback)
    assert all(part in entry.text for part in ("in look_up", "in handler", "KeyError: '[redacted]'"))
    assert not any(part in entry.text for part in (secret, "private-value", "attempt.py"))
    assert entry.text.rstrip() in caplog.text
    assert backend.owner.task(task_id).last_error == "ValueError: outer"


@pytest.mark.parametrize("cause", [None, KeyError("x" * 300_000 + "\ud800end")], ids=["plain", "huge cause"])
def test_a_failure_without_retry_stores_its_cause(store, cause) -> None:
    task_id = store.enqueue(queue="q", kind="k", brief={})
    worker = Worker("q", store)

    @worker.handles()
    async def handler(lease, context):
        raise Failed("hopeless", retry=False) from cause

    worker.run_once()

    with pytest.raises(TaskFailed) as caught:
        store.result(task_id)
    assert (caught.value.task_id, caught.value.state, caught.value.error) == (task_id, "dead", "hopeless")
    texts = [(entry.text[:10], entry.text[-5:]) for entry in store.transcript(task_id).entries]
    assert texts == ([("KeyError: ", "end'\n")] if cause else [])


def test_a_failure_is_submitted_without_its_traceback(store, outage) -> None:
    task_id = store.enqueue(queue="q", kind="k", brief={})
    outage.only = ("append_transcript",)
    outage.times = 1_000_000
    worker = Worker("q", type(store)(outage))
    worker.handles()(lambda lease, context: 1 / 0)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("tessera.worker.lease_ending.QUERY_SECONDS", 0.01)
        assert worker.run_once().word == "failed"

    assert store.task(task_id).last_error == "ZeroDivisionError: division by zero"


class Model(pydantic.BaseModel):
    day: date


class Struct(msgspec.Struct):
    day: date


@dataclasses.dataclass
class Data:
    day: date


@pytest.mark.parametrize("kind", [Model, Struct, Data, dict])
def test_briefs_and_outputs_may_be_models(store, kind) -> None:
    value = kind(day=date(2026, 1, 2))
    plain = {"day": "2026-01-02"}
    task_id = store.enqueue(queue="q", kind="k", brief=value)
    worker = Worker("q", store)
    worker.handles()(lambda lease, context: [lease.brief, value])

    assert worker.run_once().output == [plain, value]
    assert store.result(task_id) == [plain, plain]


def test_an_invalid_model_names_its_field(store) -> None:
    with pytest.raises(InvalidRequest, match=r"brief\.items\[0\]\.day: object cannot be stored"):
        store.enqueue(queue="q", kind="k", brief={"items": [Data(object())]})


def test_result_times_out_and_follows_requeues(store) -> None:
    task_id = store.enqueue(queue="q", kind="k", brief={})
    with pytest.raises(TimeoutError, match="still queued after 31 s"):
        store.result(task_id, timeout=31)
    store.submit(task_id, store.claim("q", "w").fencing_token, None, "a", ok=False, retry=False)
    successor = store.requeue(task_id)
    store.submit(successor, store.claim("q", "w").fencing_token, "wrong", "b", ok=False)
    store.submit(successor, store.claim("q", "w").fencing_token, "right", "c")

    assert store.result(task_id) == "right"


def test_setup_mistakes_are_rejected_with_a_remedy(store) -> None:
    worker = Worker("q", store)

    async def in_loop():
        worker.run()

    with pytest.raises(TypeError, match=r"write @worker\.handles\("):
        worker.handles(lambda lease, context: None)
    with pytest.raises(TypeError, match=r"\(lease, context\)"):
        worker.handles("k")(lambda lease: None)
    with pytest.raises(RuntimeError, match=r"await worker\.serve\(\)"):
        asyncio.run(in_loop())
