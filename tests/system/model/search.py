"""Run seeded histories, and shrink one that fails to a short test."""

from __future__ import annotations

import os
import random
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any

from tests.system.model.engines import Sqlite
from tests.system.model.expect import Mismatch
from tests.system.model.runner import Runner, Step
from tests.system.model.scenarios import History

StepSource = Callable[[Runner], Iterable[Step]]
Removal = Callable[[list[Step]], list[Step]]

EXTRA_RUNS_MAX = 8
LONG = os.environ.get("TESSERA_LONG") == "1"
SHRINK_SECONDS = float(os.environ.get("TESSERA_MODEL_SHRINK_SECONDS", 60))


@dataclass
class Run:
    """The steps of a run and its outcome."""

    steps: list[Step] = field(default_factory=list)
    outcomes: list[str] = field(default_factory=list)
    ids: dict[str, str] = field(default_factory=dict)
    reached: Counter[str] = field(default_factory=Counter)
    error: Exception | None = None

    @property
    def failure(self) -> object:
        """The identity of the failure, which must stay the same while the history shrinks."""
        rule = self.error.rule if isinstance(self.error, Mismatch) else repr(self.error)[:40]
        return self.error and (self.steps[-1].name, rule)


def explore(engine: Sqlite, *, runs: int, long_runs: int, length: int, must_reach: Iterable[str]) -> None:
    """Run one history per seed, and require that together they reach the named situations and operations.

    A change to the product can change the histories. So if a situation is still missing, a few more run.
    """
    first = int(os.environ.get("TESSERA_MODEL_SEED", random.randrange(10**9) if LONG else 0))
    runs = long_runs if LONG else runs
    missing = set(must_reach)
    for seed in range(first, first + runs + EXTRA_RUNS_MAX):
        jitter = seed % 3 / 2
        run = _run(engine, jitter, lambda runner, seed=seed: History(runner, seed).steps(length))
        if run.error:
            engine, run = _shrink(engine, jitter, run)
            raise AssertionError(_report(engine, jitter, seed, run)) from run.error
        missing -= run.reached.keys()
        if seed + 1 >= first + runs and not missing:
            return
    raise AssertionError(f"no history reached {sorted(missing)}: add or repair a scenario")


def replay(engine: Sqlite, jitter: float, history: list[tuple[int, str, dict[str, Any]]]) -> None:
    """Run a history that a failure printed."""
    if error := _replay(engine, jitter, [Step(*step) for step in history]).error:
        raise error


def _replay(engine: Sqlite, jitter: float, steps: list[Step]) -> Run:
    return _run(engine, jitter, lambda _: steps)


def _run(engine: Sqlite, jitter: float, steps_for: StepSource) -> Run:
    with engine, closing(Runner(engine, jitter)) as runner:
        run = Run(ids=runner.ids)
        for step in steps_for(runner):
            run.steps.append(step)
            try:
                runner.run(step)
            except Exception as error:
                run.error = error
            run.outcomes.append(runner.outcome)
            if run.error:
                break
        run.reached = runner.model.reached + runner.calls
    return run


def _shrink(engine: Sqlite, jitter: float, run: Run) -> tuple[Sqlite, Run]:
    """Remove steps and arguments for as long as the same failure remains, on SQLite if it fails there too."""
    deadline = time.monotonic() + SHRINK_SECONDS
    if type(engine) is not Sqlite and _replay(Sqlite(), jitter, run.steps).failure == run.failure:
        engine = Sqlite()
    shrunk = True
    while shrunk:
        shrunk = False
        for remove in _removals(run):
            if time.monotonic() > deadline:
                return engine, run
            steps = remove(run.steps)
            if steps != run.steps and (shorter := _replay(engine, jitter, steps)).failure == run.failure:
                run = shorter
                shrunk = True
    return engine, run


def _removals(run: Run) -> Iterator[Removal]:
    """Yield functions that each remove something from a list of steps, the most promising first."""

    def without(numbers: set[int]) -> Removal:
        return lambda steps: [step for step in steps[:-1] if step.number not in numbers] + steps[-1:]

    def without_argument(number: int, name: str) -> Removal:
        return lambda steps: [
            step._replace(
                arguments={k: v for k, v in step.arguments.items() if (step.number, k) != (number, name)}
            )
            for step in steps
        ]

    texts = {
        step.number: f"{step.arguments} {outcome}"
        for step, outcome in zip(run.steps, run.outcomes, strict=True)
    }
    yield without({number for number, text in texts.items() if " refused, " in text})
    for name, _ in Counter(step.name for step in run.steps).most_common():
        yield without({step.number for step in run.steps if step.name == name})
    for size in (64, 16, 4, 1):
        # Removing a task together with the claims that lease it leaves the other claims as they were.
        names = [name for name, task_id in run.ids.items() if any(task_id in text for text in texts.values())]
        for start in range(0, len(names), size):
            words = [word for name in names[start : start + size] for word in (repr(name), run.ids[name])]
            yield without({number for number, text in texts.items() if any(word in text for word in words)})
    numbers = list(texts)
    for size in (64, 32, 16, 8, 4, 2, 1):
        for start in reversed(range(0, len(numbers), size)):
            yield without(set(numbers[start : start + size]))
    for step in run.steps:
        for name in step.arguments:
            yield without_argument(step.number, name)


def _report(engine: Sqlite, jitter: float, seed: int, run: Run) -> str:
    lines = [f"TESSERA_MODEL_SEED={seed} fails: {run.error}", f"replay({engine.name}, {jitter}, ["]
    for step, outcome in zip(run.steps, run.outcomes, strict=True):
        lines.append(f"    {tuple(step)!r}," + (f"  # {outcome}" if outcome else ""))
    text = "\n".join([*lines, "])"])
    for name, generated_id in run.ids.items():
        text = text.replace(generated_id, name)
    return text
