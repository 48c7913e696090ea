"""Every durable pattern in the manual runs as printed: with replays, failed attempts and `tessera retry`."""

import json
import math
import re
from collections import Counter
from functools import partial
from pathlib import Path

import pytest

from tessera.core.documents.plain_json import plain_json
from tessera.testing import World, run_task, temporary_store
from tessera.testing.functions import Functions
from tests.system.manual.blocks import block, durable_blocks
from tests.system.manual.patterns import COMMIT, PATTERNS, UPLOAD, agent_output


class Run:
    """One task of a pattern. It logs the steps that run, and can make them fail."""

    def __init__(self, pattern, task, store):
        self.pattern, self.store = pattern, store
        self.task = task.options(task_id="printed")
        self.finished = []
        self.failures = Counter()  # how often to fail, by the number of steps that have finished
        self.failing_name = None  # None for any step
        self._messages = pattern.messages

    def intercept(self, name, function):
        if self.failures[len(self.finished)] and self.failing_name in (None, name):
            self.failures[len(self.finished)] -= 1
            return partial(outage)
        self.finished.append(name)
        return function

    def finish(self, check_replay):
        """Run the task to its end, and return its result as JSON."""
        messages, self._messages = self._messages, ()
        run = run_task(
            self.task,
            *self.pattern.call[1:],
            approvals=lambda question: self.pattern.answer,
            send_messages=messages,
            fake_agent=lambda prompt: self.intercept("agent", partial(agent_output, prompt))(),
            check_replay=check_replay,
            store=self.store,
        )
        assert (run.doubts, run.unpriced_calls) == ([], 0)
        return json.loads(re.sub("[0-9a-f]{40}", COMMIT, json.dumps(plain_json(run.result))))


def outage():
    raise ConnectionError("injected outage")


def label(pattern):
    return f"{Path(pattern.page).stem}: {pattern.phrase}"


@pytest.fixture
def run(pattern, load, monkeypatch):
    step_function = Functions.step_function
    with temporary_store(World()) as store:
        store.put_blob(UPLOAD)
        run = Run(pattern, load(pattern), store)

        def intercepted(functions, name, function):
            return run.intercept(name, step_function(functions, name, function))

        monkeypatch.setattr(Functions, "step_function", intercepted)
        yield run


WITH_STEPS = [pattern for pattern in PATTERNS if pattern.steps]
WITH_ATTEMPTS = [pattern for pattern in WITH_STEPS if "agent" not in pattern.steps]  # giving up is final


def test_every_durable_block_is_covered():
    covered = {(pattern.page, block(pattern.page, pattern.phrase)) for pattern in PATTERNS}

    assert durable_blocks() == covered, "list each block in tests/system/manual/patterns.py"


@pytest.mark.parametrize("pattern", PATTERNS, ids=label)
def test_with_a_replay_after_each_step(pattern, run):
    assert run.finish("every_step") == pattern.result
    assert run.finished == pattern.steps


@pytest.mark.parametrize("pattern", WITH_ATTEMPTS, ids=label)
def test_with_a_failed_attempt_at_each_step(pattern, run):
    run.failures.update(range(len(pattern.steps)))

    assert run.finish("every_step") == pattern.result
    assert (run.finished, run.failures.total()) == (pattern.steps, 0)


@pytest.mark.parametrize("pattern", WITH_STEPS, ids=label)
def test_with_a_retry_after_the_last_attempt_at_each_step(pattern, run):
    expected = []
    for name in pattern.steps:
        run.failures, run.failing_name = Counter({len(expected): math.inf}), name
        with pytest.raises(Exception, match="injected outage"):
            run.finish(check_replay=True)
        task_id = run.store.task("printed", follow=True).task_id
        if name == pattern.from_scratch:
            run.store.requeue(task_id, from_scratch=True)
        else:
            run.store.requeue(task_id, from_failure=name in pattern.extra_steps)
        expected += [*pattern.extra_steps.get(name, []), name]
    run.failures.clear()

    assert run.finish(check_replay=True) == pattern.result
    assert run.finished == expected
