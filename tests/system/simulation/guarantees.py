"""The README's guarantees, checked against the effect log and the ledger after a scenario."""

from __future__ import annotations

from itertools import pairwise

from tessera import models
from tests.support.streams import events_of, shown
from tests.system.simulation import durable_workload
from tests.system.simulation.effects import Effect
from tests.system.simulation.scenario import Scenario

FAILURES_MAX = 3
CRASHES_MAX = 4
LEASE_SECONDS = 20
HARMLESS_SECONDS = 3  # of absence, which no lease may fail to survive


def check(scenario: Scenario) -> None:
    """Raise `AssertionError` if a guarantee was broken."""
    assert not scenario.ledger.violations, scenario.ledger.violations[0]
    _check_repetitions(scenario)
    _check_receipts(scenario)
    for task_id in scenario.enqueued:
        task = scenario.store.task(task_id)
        if task.state == "done":
            _check_output(scenario, task)
        elif task.state == "dead":
            _check_death(scenario, task)
        else:
            assert task_id in scenario.cancelled, f"{task_id} is {task.state}"


def _check_repetitions(scenario: Scenario) -> None:
    """No recorded step runs again, and other work does so only if it failed or its worker was away."""
    keys = {
        (name, each.key) for name, effects in scenario.effects.log.items() for each in effects if each.key
    }
    assert len(keys) == len(dict(keys)) == len({key for _, key in keys}), f"wrong idempotency keys: {keys}"
    for effects in scenario.effects.log.values():
        # Not by time: a worker that was frozen just before an effect still starts it when it wakes.
        for earlier, later in pairwise(sorted(effects, key=lambda effect: effect.attempt)):
            assert earlier.value not in scenario.ledger.recorded, f"a recorded step ran again: {later.value}"
            has_reason = earlier.has_failed or _was_interrupted(scenario, earlier, later.start)
            assert has_reason, f"work was repeated needlessly: {later.value}"


def _was_interrupted(scenario: Scenario, effect: Effect, before: float) -> bool:
    away_seconds = sum(
        each.end - each.start
        for each in scenario.fleet.absences
        if each.node is effect.node and each.start <= before and each.end >= effect.start - LEASE_SECONDS
    )
    return effect.node.killed_at <= before or away_seconds > HARMLESS_SECONDS


def _check_receipts(scenario: Scenario) -> None:
    """Every acknowledged result is stored once, and a successful one is its task's output."""
    for key, (receipt, output) in scenario.ledger.receipts.items():
        results = scenario.store.results(receipt.task_id)
        stored = [(each.sha256, each.output) for each in results if each.idempotency_key == key]
        assert stored == [(receipt.sha256, output)], f"an acknowledged result was lost: {key}"
        if receipt.ok:
            assert scenario.store.result(receipt.task_id, 0) == output, f"a result was replaced: {key}"


def _check_output(scenario: Scenario, task: models.TaskView) -> None:
    """A task has had each of its effects, and its output and stream show the last execution of each."""
    names = [f"{task.task_id}/{name}" for name in scenario.workload.EFFECTS[task.kind]]
    assert scenario.effects.log.keys() >= set(names), f"{task.task_id} has skipped an effect"
    values = [sorted(scenario.effects.log[name], key=lambda each: each.attempt)[-1].value for name in names]
    output = scenario.store.result(task.task_id, 0)
    assert output == values, f"a wrong result: {output} instead of {values}"
    assert task.parks <= 1, f"{task.task_id} asked its question again"
    if task.kind == "chat":
        text = shown(events_of(scenario.store, task.task_id))
        assert text == "".join(f"{value}." for value in values), f"the stream shows {text}"
        events = events_of(scenario.store, task.task_id, compact=True)
        ended = [event.step for event in events if event.type == "step_end"]
        assert len(ended) == len(set(ended)) == len(values), f"the stream ends the steps {ended}"


def _check_death(scenario: Scenario, task: models.TaskView) -> None:
    """A task dies only with a child, or of its own failures and crashes, and then without further tries."""
    for child in map(scenario.store.task, task.children):
        if child.state == "dead":
            _check_death(scenario, child)
            return
    effects = scenario.effects.log.get(f"{task.brief['name']}/a", [])
    failures = sum(each.has_failed for each in effects)
    lapses = scenario.ledger.lapses(task.task_id)
    if scenario.workload is durable_workload:
        has_reason = failures >= FAILURES_MAX or lapses >= CRASHES_MAX
    else:
        has_reason = failures + lapses >= FAILURES_MAX
    assert has_reason, f"{task.task_id} died too soon: {task.last_error}"
    assert task.failures <= FAILURES_MAX, f"{task.task_id} died too late"
