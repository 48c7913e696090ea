"""The guarantees hold under random faults, a seed repeats exactly, and planted bugs are found."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tessera.client.retries import Intercepted
from tessera.core.errors import StaleLease
from tessera.core.states import LEASED
from tessera.durable.history import entries
from tessera.durable.history.journal import Journal
from tessera.models import ClaimableTask
from tessera.worker import Worker
from tests.support.long_runs import LONG, costly_after, slow_after
from tests.system.simulation.seeds import simulate

SEEDS = costly_after(12, range(60)) + slow_after(0, range(60, 5_000 if LONG else 150))
SEARCHED_SEEDS = range(1_000)  # a search ends at the first seed that finds the bug


@pytest.mark.parametrize("seed", SEEDS)
def test_the_guarantees_hold(seed):
    if (outcome := simulate(seed)).failure:
        pytest.fail(f"{outcome.command}\n{outcome}", pytrace=False)


@pytest.mark.parametrize("seed", range(100 if LONG else 4))
def test_the_guarantees_hold_on_postgres(seed, dsn):
    if (outcome := simulate(seed, dsn)).failure:
        pytest.fail("\n".join([*outcome.lines, outcome.failure]), pytrace=False)


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(50) if LONG else (2, 3))
def test_the_printed_command_repeats_a_history_exactly(seed):
    outcome = simulate(seed)
    printed = subprocess.check_output(
        [sys.executable, *outcome.command.split()[1:]],
        cwd=Path(__file__).parents[3],
        env=os.environ | {"PYTHONHASHSEED": "random"},
        text=True,
    )

    assert printed == f"{outcome}\n"
    assert simulate(seed + 1).digest != outcome.digest


def accept_stale_tokens(patch):
    def require_live(tx, caller, task, fencing_token):
        if task.state != LEASED:
            raise StaleLease

    patch.setattr("tessera.queue.lifecycle.leases.require_live", require_live)


def forget_the_last_step(patch):
    read = Journal.read

    async def read_all_but_the_last(journal, store):
        history = await read(journal, store)
        return history[:-1] if history and isinstance(history[-1].event, entries.Returned) else history

    patch.setattr(Journal, "read", read_all_but_the_last)


def forget_idempotency_keys(patch):
    patch.setattr("tessera.queue.submit._results", lambda tx, keys: {})


def skip_the_grace_period(patch):
    stop = Worker.stop
    patch.setattr(Worker, "stop", lambda worker, at_once: stop(worker, at_once=True))


def believe_a_proxy(patch):
    patch.setattr("tests.system.simulation.scenario.FAULTS", ("proxy",) * 3)  # shortens the search
    patch.setattr(
        "tessera.worker.lease_ending.is_verdict",
        lambda error: error.definite or isinstance(error, Intercepted),
    )


def never_remind(patch):
    patch.setattr(
        "tessera.team.waking.ready_work.Wake.allows_another",
        lambda wake, tasks, _: not wake.undone(tasks) and wake.state != "pending",
    )


def wake_for_any_ready_task(patch):
    def claimable(store, queue, kinds, limit, **filters):
        return [
            ClaimableTask(queue, task.task_id, task.attempts) for task in store.tasks(state="ready").tasks
        ]

    patch.setattr("tessera.Tessera.claimable", claimable)


@pytest.mark.costly
@pytest.mark.parametrize(
    ("plant", "first_seed", "symptom"),
    [
        (accept_stale_tokens, 12, "a stale write was accepted"),
        (forget_the_last_step, 0, "a recorded step ran again"),
        (forget_idempotency_keys, 8, "a replay did not return the first receipt"),
        (skip_the_grace_period, 2, "work was repeated needlessly"),
        (believe_a_proxy, 13, "a result was discarded while its lease was live"),
        (never_remind, 7, "a claimable task waits although an agent is idle"),
        (wake_for_any_ready_task, 3, "a wake without claimable work"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, plant, first_seed, symptom):
    """To save time, the search starts at a seed that has found the bug before."""
    plant(monkeypatch)
    failed = (each for each in map(simulate, SEARCHED_SEEDS[first_seed:]) if each.failure)
    outcome = next((each for each in failed if symptom in each.failure), None)  # a bug can have several

    assert f"AssertionError: {symptom}" in str(outcome)
    assert str(outcome).endswith(f"python -m tests.system.simulation {outcome.seed}")
