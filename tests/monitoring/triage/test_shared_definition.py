"""Workers, circuit breakers, alerts and triage agree on which errors are the same."""

from __future__ import annotations

import asyncio
import sys

import pytest

from tessera.core.error_causes import cause_of
from tessera.library import Tessera
from tessera.repository.config import Agents
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.agents.agent_limits import AgentLimits
from tessera.testing import World
from tessera.worker import Failed, Worker
from tessera.worker.circuit_breaker import CircuitBreaker
from tessera.worker.program import Program
from tests.monitoring.alerts.polling import fail_with
from tests.monitoring.alerts.rules import poll_once
from tests.monitoring.triage.error_corpus import CORPUS, LOG

SAME = [*CORPUS["anthropic 429"], *CORPUS["anthropic 429"][:2]]
DIFFERENT = [f"API Error: {status}" for status in (429, 500, 401, 502, 529)]


def test_alerts_and_triage_name_the_same_groups(store: Tessera, world: World) -> None:
    """Every failure of the corpus is one group and one alert, and its id selects its tasks."""
    store.define_queue("q", max_attempts=1)
    poll_once(store, world.runtime())
    fail_with(store, [error for errors in CORPUS.values() for error in errors])
    poll_once(store, world.runtime())

    groups = store.failures()
    assert [group.count for group in groups] == [3] * len(CORPUS)
    assert {alert.text.split()[-1] for alert in store.alerts().alerts} == {group.cause for group in groups}
    assert store.count_tasks(cause=groups[0].cause) == 3


@pytest.mark.parametrize(("errors", "stops"), [(SAME, True), (DIFFERENT, False)])
def test_the_circuit_breaker_counts_the_same_error(errors: list[str], stops: bool) -> None:
    """A different status code resets the breaker's count, but a different request id does not."""
    breaker = CircuitBreaker()
    for error in errors:
        breaker.failed(error)
    assert breaker.is_open is stops


@pytest.mark.parametrize(
    ("errors", "stops"),
    [(SAME, True), ([f"cannot open /srv/{name}" for name in "abcde"], True), (DIFFERENT, False)],
)
def test_agents_stop_for_the_same_error(store: Tessera, world: World, errors: list[str], stops: bool) -> None:
    """Repeated errors stop the agents, and their question does not quote the start of the traceback."""
    spec = WorkerSpec("w", ".", ("q",), Agents("claude"))
    limits = AgentLimits(store, spec, lambda line: None, world.runtime())
    for number, error in enumerate(errors):
        limits.failed(f"t{number}", error)

    assert (asyncio.run(limits.may_claim()) != ["q"]) is stops
    assert "Traceback" not in str(store.questions(open=True).questions)


def test_a_worker_keeps_the_cause_of_a_long_error(store: Tessera) -> None:
    """The cause is kept even if the exception comes after the 8 KiB that a task stores."""
    store.define_queue("q", max_attempts=1)
    task_id = store.enqueue_batch([dict(queue="q", kind="k", brief={})])[0]
    worker = Worker("q", store=store)

    @worker.handles()
    def fail(lease: object, context: object) -> None:
        raise Failed(LOG + SAME[0])

    worker.run_once()
    assert cause_of(store.task(task_id).last_error) == cause_of(SAME[0])


def test_a_command_keeps_the_cause_of_a_long_error() -> None:
    """The cause is kept even if the exception's type is 50 KB before the end of stderr."""
    command = [sys.executable, "-c", "raise OSError('no disk\\n' + 'line\\n' * 10_000)"]
    with Program(command, b"", b"{}", {}) as program:
        assert program.start().wait(60)
        assert cause_of(program.verdict(False).error) == cause_of("OSError: no disk")


def test_lists_show_the_exception_of_a_long_traceback(store: Tessera) -> None:
    """Lists show the exception even if the first 500 characters of the error contain only frames."""
    store.define_queue("q", max_attempts=1)
    fail_with(store, ['  File "a.py", line 1, in f\n    f()\n' * 20 + "KeyError: 'a'"])
    assert [task.last_error for task in store.find_tasks().tasks] == ["KeyError: 'a'"]
