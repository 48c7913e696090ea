"""The work that ordinary steps and tasks must not cause, in commits, garbage and calls."""

import asyncio
import gc
from collections import Counter
from dataclasses import dataclass
from itertools import pairwise
from unittest.mock import patch

import pytest

import tessera
from tessera.core import named_secrets, redaction
from tessera.durable.costs import responses
from tessera.durable.deploying import signatures
from tessera.durable.history.replay import Replay
from tessera.durable.running.execution import Execution
from tessera.storage.sqlite.writer import Writer

pytestmark = pytest.mark.costly
USAGE = {"input_tokens": 3, "output_tokens": 4}


@dataclass
class Doc:
    text: str


def echo(doc: Doc) -> Doc:
    return doc


async def echo_async(doc: Doc) -> Doc:
    return doc


def spy(owner, name):
    return patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


@pytest.fixture
def app(tmp_path, monkeypatch):
    monkeypatch.setattr("tessera.worker.watchdog.TICK_SECONDS", 3_600)
    monkeypatch.setattr("tessera.worker.batches.SLOW_SECONDS", 3_600)
    app = tessera.App(tmp_path / "store.db")
    yield app
    app.close()


@pytest.mark.parametrize("slots", [8, 64])
def test_quick_tasks_come_to_share_one_commit(app, slots):
    """The slots are filled by several claims, whose tasks would otherwise stay in separate batches."""
    started_after = Counter()

    @app.task
    async def count(number: int) -> None:
        started_after[commit.call_count] += 1

    count.enqueue_many(range(10 * slots + 100))
    with spy(Writer, "commit") as commit:
        app.worker(parallel=slots).run(drain=True)

    assert list(started_after.values())[-6:-1] == [slots] * 5


def test_a_typed_task_takes_few_callbacks_and_does_not_walk_its_input_again(app):
    counts = []

    @app.task
    async def count(doc: Doc) -> None:
        counts.append(callbacks.call_count)

    count.enqueue_many([Doc("a")] * 10)
    with spy(asyncio.Handle, "_run") as callbacks, spy(signatures, "plain_json") as walks:
        app.worker(parallel=1).run(drain=True)

    assert min(after - before for before, after in pairwise(counts)) == 10
    assert not walks.called


@pytest.mark.parametrize("function", [echo, echo_async])
def test_a_run_is_freed_without_the_cycle_collector(app, function, request):
    def runs():
        return sum(type(each) is Execution for each in gc.get_objects())

    app.task(function).enqueue_many([Doc("a")] * 20)
    request.addfinalizer(gc.enable)
    gc.disable()
    before = runs()
    app.worker().run(drain=True)

    assert runs() <= before + 1  # the last thread may still be ending


def test_a_new_step_with_plain_data_searches_for_nothing(app):
    @app.task
    def flow(context: tessera.SyncTaskContext) -> None:
        for digit in "123":
            context.step("echo", echo, Doc(digit * 64))

    handle = flow.enqueue()
    with (
        spy(responses, "calls_in") as model_calls,
        spy(named_secrets, "spans") as secrets,
        spy(Replay, "replaced_by") as changes,
    ):
        app.worker().run(drain=True)

    handle.result(timeout=0)
    assert (model_calls.call_count, secrets.call_count, changes.call_count) == (0, 0, 0)


def test_a_text_is_searched_only_for_the_formats_that_it_hints_at():
    with patch.object(redaction, "_formats", wraps=redaction._formats) as formats:
        redaction.for_process().redact("Summarize the author's key points.")

    assert len(redaction._formats(*formats.call_args.args)) == 2


@pytest.mark.parametrize(
    "members",
    [{"usage": property(lambda self: USAGE)}, {"__getattr__": lambda self, name: {"usage": USAGE}.get(name)}],
)
def test_a_dataclass_that_computes_its_usage_is_still_a_response(members):
    reply = dataclass(type("Reply", (), members))()

    (response,) = responses.responses_in(reply)
    assert response.calls[0].tokens == (3, 4)
