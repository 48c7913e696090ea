"""How a worker handles each outcome of a handler, on a file and over HTTP."""

from __future__ import annotations

import asyncio
import threading
import traceback

import pytest

from tessera.core.errors import NotFound, Unauthorized
from tessera.core.limits import ERROR_BYTES_MAX
from tessera.worker import Failed, Park, Release, Split, Unfit, Worker


def test_output_is_submitted(backend) -> None:
    """The return value is submitted with the idempotency key TASK:TOKEN and the worker's name."""
    task_id = backend.enqueue(brief={"n": 2})
    worker = backend.worker()

    @worker.handles("k")
    def double(lease, context):
        assert context.store is backend.store
        return lease.brief["n"] * 2

    report = worker.run_once()

    [result] = backend.owner.results(task_id)
    assert (result.ok, result.output, result.worker) == (True, 4, "w")
    assert result.idempotency_key == f"{task_id}:1"
    assert (report.word, report.lease.task_id, report.receipt.sha256) == ("done", task_id, result.sha256)
    assert worker.run_once() is None


def test_a_handler_may_be_a_coroutine(backend) -> None:
    """Async functions and async callables run on the worker's event loop."""
    first = backend.enqueue(kind="a")
    second = backend.enqueue(kind="b")
    worker = backend.worker()

    @worker.handles("a")
    async def answer(lease, context):
        await asyncio.sleep(0)
        return threading.current_thread() is threading.main_thread()

    class Caller:
        async def __call__(self, lease, context):
            return "called"

    worker.handles("b")(Caller())
    worker.run(drain=True)

    assert [backend.owner.results(task_id)[0].output for task_id in (first, second)] == [True, "called"]


def test_only_kinds_with_a_handler_are_claimed(backend) -> None:
    """Kinds without a handler are not claimed until a catch-all handler is registered."""
    known = backend.enqueue(kind="known")
    other = backend.enqueue(kind="other")
    worker = backend.worker()
    worker.handles("known", "known-too")(lambda lease, context: "by kind")
    assert worker.run_once().lease.task_id == known
    assert worker.run_once() is None

    worker.handles()(lambda lease, context: "any")
    assert worker.run_once().lease.task_id == other
    assert backend.owner.results(other)[0].output == "any"


def test_invalid_configuration_is_rejected(backend) -> None:
    """A missing handler, a duplicate handler and `parallel=0` each raise `ValueError`."""
    worker = backend.worker()
    with pytest.raises(ValueError, match="has no handler"):
        worker.run()
    worker.handles("k")(print)
    with pytest.raises(ValueError, match="already has a handler"):
        worker.handles("k")(print)
    with pytest.raises(ValueError, match="at least 1"):
        Worker("q", backend.store, parallel=0)


def test_a_task_is_split_and_merged(backend) -> None:
    """After a `Split`, the children run first and the parent's next lease has their outputs."""
    parent = backend.enqueue(brief={"parts": [1, 2, 3]})
    worker = backend.worker(parallel=2)

    @worker.handles("k")
    def sum_up(lease, context):
        if not lease.children:
            return Split([{"kind": "part", "brief": {"n": n}} for n in lease.brief["parts"]])
        return sum(child.output for child in lease.children)

    worker.handles("part")(lambda lease, context: lease.brief["n"] ** 2)
    worker.run(drain=True)

    assert backend.owner.results(parent)[0].output == 14


def test_a_task_is_parked_and_resumed(backend) -> None:
    """After a `Park`, the task waits for input and its next lease has that input."""
    task_id = backend.enqueue()
    worker = backend.worker()

    @worker.handles("k")
    def ask(lease, context):
        if not lease.inputs:
            return Park("may I?", resume_within=60, input_schema={"type": "boolean"})
        return lease.inputs[-1].input

    assert worker.run_once().word == "parked"
    assert backend.owner.task(task_id).park_reason == "may I?"
    backend.owner.resume(task_id, True)
    worker.run_once()

    assert backend.owner.results(task_id)[0].output is True


def test_task_is_released(backend) -> None:
    """A `Release` counts no failure and delays the next claim."""
    task_id = backend.enqueue()
    worker = backend.worker()
    worker.handles()(lambda lease, context: Release(delay_seconds=600))

    assert worker.run_once().word == "released"
    assert worker.run_once() is None
    task = backend.owner.task(task_id)
    assert (task.state, task.failures) == ("ready", 0)


@pytest.mark.costly
@pytest.mark.parametrize(
    ("error", "text"),
    [
        (KeyError("colour"), "KeyError: 'colour'"),
        (Failed("it rained"), "it rained"),
        (StopIteration("over"), "RuntimeError: StopIteration: over"),
        (ValueError("x\n" + "€" * ERROR_BYTES_MAX), "ValueError: x\n" + "€" * ((ERROR_BYTES_MAX - 14) // 3)),
        (ValueError("\ud800"), "ValueError: ?"),
        (SystemExit(3), "SystemExit: 3"),
    ],
)
def test_an_exception_fails_the_attempt(backend, error, text) -> None:
    """An exception becomes the attempt's error, truncated to 8 KiB, and the worker continues."""
    task_id = backend.enqueue()
    worker = backend.worker()

    @worker.handles()
    def fail(lease, context):
        if not lease.failures:
            raise error

    assert worker.run_once().word == "failed"
    assert worker.run_once().word == "done"
    assert backend.owner.results(task_id)[0].error == text


@pytest.mark.costly
@pytest.mark.parametrize(
    ("outcome", "why"),
    [
        ("x" * (1 << 20), "the output was rejected: output: more than"),
        (Split([]), "the task could not be split: "),
        (Split([{"brief": {}, "queue": "nowhere"}]), "the task could not be split: "),
        (Park("why", input_schema={"type": "no-type"}), "the task could not be parked: "),
        (Release(-1), "the task could not be released: delay_seconds: "),
        (object(), "the output was rejected: "),
        (float("nan"), "the output was rejected: output: "),
    ],
    ids=["large", "no children", "no queue", "no schema", "no delay", "no JSON", "no number"],
)
def test_rejected_outcome_fails_the_attempt(backend, outcome, why) -> None:
    """An outcome that the store rejects fails with the store's message. Finished work is not repeated."""
    task_id = backend.enqueue()
    worker = backend.worker()
    worker.handles()(lambda lease, context: outcome)

    assert worker.run_once().word == "failed"
    task = backend.owner.task(task_id)
    assert (task.last_error or "").startswith(why)
    assert task.state == ("ready" if isinstance(outcome, Release) else "dead")


@pytest.mark.parametrize("outcome", [None, 7])
def test_a_handler_may_end_its_lease_itself(backend, outcome) -> None:
    """If the handler submits a result itself, the worker submits nothing more."""
    task_id = backend.enqueue()
    worker = backend.worker()

    @worker.handles()
    def submit(lease, context):
        context.store.submit(lease.task_id, lease.fencing_token, "mine", f"{lease.task_id}:1")
        return outcome

    assert worker.run_once().word == "handed back"
    assert [result.output for result in backend.owner.results(task_id)] == ["mine"]


def test_unfit_stops_the_worker(backend) -> None:
    """`Unfit` releases the task without a failure, stops the worker and is re-raised."""
    first = backend.enqueue()
    second = backend.enqueue()
    worker = backend.worker()

    @worker.handles()
    def give_up(lease, context):
        raise Unfit("no compiler here")

    with pytest.raises(Unfit, match="no compiler"):
        worker.run()
    tasks = [backend.owner.task(task_id) for task_id in (first, second)]
    assert [(task.state, task.failures) for task in tasks] == [("ready", 0)] * 2
    assert sum(task.attempts for task in tasks) == 1


def test_rejected_claim_stops_the_worker(backend) -> None:
    """A claim on a missing queue raises instead of being retried."""
    worker = Worker("absent", backend.owner, listener=backend.worker()._listener)
    worker.handles()(print)

    with pytest.raises(NotFound):
        worker.run()


def test_claim_error_has_a_short_traceback(served) -> None:
    """An invalid key raises `Unauthorized` with a short traceback that omits the key."""
    _, url = served
    worker = Worker("q", url, key="tessera_none")
    worker.handles()(print)

    with pytest.raises(Unauthorized) as raised:
        worker.run()
    shown = "".join(traceback.format_exception(raised.value))
    assert len(shown.splitlines()) < 12
    assert shown.splitlines()[-1].startswith("tessera.core.errors.Unauthorized: ")
    assert "tessera_none" not in shown
    with pytest.raises(ValueError, match="cannot be used with an open store"):
        Worker("q", served[0], key="tessera_none")


def test_handlers_run_concurrently(backend) -> None:
    """With `parallel=3`, three handlers run concurrently, and `drain` waits for all of them."""
    ids = [backend.enqueue() for _ in range(3)]
    worker = backend.worker(parallel=3)
    barrier = threading.Barrier(3)
    worker.handles()(lambda lease, context: barrier.wait(120) >= 0)

    worker.run(drain=True)

    assert [backend.owner.task(task_id).state for task_id in ids] == ["done"] * 3


@pytest.mark.costly
def test_a_lost_lease_interrupts_a_coroutine(backend) -> None:
    """When the lease is lost, an async handler is cancelled and can clean up."""
    task_id = backend.enqueue()
    seen = []
    worker = backend.worker()

    @worker.handles()
    async def work(lease, context):
        await asyncio.to_thread(backend.owner.cancel, task_id, "enough")
        try:
            await asyncio.sleep(600)
        finally:
            seen.append(context.lost)

    report = worker.run_once()
    assert (report.word, report.why) == ("lost", "the task was cancelled")
    assert seen == [True]


def test_a_handler_hands_over_to_the_next_attempt(backend) -> None:
    """Notes, questions, checkpoints and progress from one attempt reach the next."""
    backend.owner.define_queue("q", heartbeat_seconds=60)  # progress must be sent before a heartbeat is due
    task_id = backend.enqueue()
    worker = backend.worker()
    seen = []

    @worker.handles("k")
    def count(lease, context):
        if context.handover.checkpoint is not None:
            return [context.handover.checkpoint, *(note.text for note in context.handover.notes)]
        context.note("Page 3 is torn.")
        context.checkpoint({"page": 3})
        question = context.ask("Go on?")
        assert context.answer_to(question) is None
        backend.owner.answer(question.question_id, False)
        context.progress("page 3", 0.2)
        context.progress(fraction=0.3)
        while (
            progress := backend.owner.overview("q", "leased").tasks[0].progress
        ) is None or progress.fraction != 0.3:
            context.wait(0.05)
        seen.append(progress.line)
        raise Failed(f"may I go on: {context.answer_to(question, 1).answer}")

    assert worker.run_once().why.endswith("may I go on: False")
    assert seen == ["page 3"]
    worker.run(drain=True)
    assert backend.owner.results(task_id)[-1].output == [{"page": 3}, "Page 3 is torn."]
