"""Every field of `TaskSpec` survives each way of carrying a task on, or is listed as dropped.

A field's *trace* is what a task with it shows, in its view and its export, and a task without it does not.
So a new field needs only a sample.
"""

import itertools

import msgspec
import pytest

import tessera
from tessera.maintenance.entries import TaskEntry
from tessera.queue.models import TaskSpec, TaskView
from tessera.queue.rows import TaskFacts
from tessera.testing import World
from tests.support.task_samples import SAMPLES

_NEW_ID = "it is a new task, and the original keeps its id"
_UNIQUE = "it runs the work again on purpose, which the key would prevent"
DROPPED = {
    "retry_of_dead": {
        "task_id": _NEW_ID,
        "delay_seconds": "the task has already started",
        "cancel_after_seconds": "the deadline was for the run that failed",
    },
    "retry_of_cancelled": {"task_id": _NEW_ID},
    "rerun": {
        "task_id": _NEW_ID,
        "delay_seconds": "the user asks for it now",
        "cancel_after_seconds": "the deadline was for the original",
        "traceparent": "it is independent of the request that enqueued the original",
        "unique_key": _UNIQUE,
        "unique_until": _UNIQUE,
        "unique_seconds": _UNIQUE,
    },
    "move_to_a_queue": {"queue": "that is what changes"},
    "move_to_a_store": {},
    "export": {},
}


class Journey:
    """A store with one task, and the ways of carrying that on. Each returns the id of the resulting task."""

    def __init__(self, directory, fields):
        directory.mkdir()
        self._paths = (str(directory / f"{number}.db") for number in itertools.count())
        self._path = next(self._paths)
        self._world = World()
        self.store = tessera.open(self._path, runtime=self._world.runtime())
        for name in ("first", "second", "third"):
            self.store.define_queue(name, max_attempts=1)
        self.store.enqueue(queue="third", kind="k", brief={}, task_id="earlier")
        lease = self.store.claim("third", "worker")
        self.store.submit("earlier", lease.fencing_token, {}, "earlier")
        self.task_id = self.store.enqueue({"queue": "first", "kind": "k", "brief": {}, **fields})

    def shown(self, task_id):
        found = {"view": msgspec.to_builtins(self.store.task(task_id))}
        found |= {line["type"]: line for line in self.store.export() if line.get("task_id") == task_id}
        return {
            (place, name): value
            for place, values in found.items()
            for name, value in values.items()
            if name not in ("budget", "state") and (place, name) != ("budget", "task_id")
        }

    def retry_of_dead(self):
        self._world.pass_seconds(60)
        lease = self.store.claim(["first", "second"], "worker", addresses=["codex"])
        self.store.submit(lease.task_id, lease.fencing_token, None, "failed", False, "a bug")
        return self.store.requeue(self.task_id)

    def retry_of_cancelled(self):
        self.store.cancel(self.task_id)
        self.store.requeue_tasks([self.task_id])
        return self.store.task(self.task_id, follow=True).task_id

    def rerun(self):
        return self.store.rerun(self.task_id)

    def move_to_a_queue(self):
        self.store.edit_tasks([self.task_id], queue="third")
        return self.task_id

    def move_to_a_store(self):
        self.store.close()
        target = next(self._paths)
        tessera.migrate_store(self._path, target, runtime=self._world.runtime())
        self.store = tessera.open(target, runtime=self._world.runtime())
        return self.task_id

    def export(self):
        lines = list(self.store.export())
        self.store.close()
        self.store = tessera.open(next(self._paths), runtime=self._world.runtime())
        self.store.import_lines(lines)
        return self.task_id


@pytest.fixture
def journey(tmp_path):
    started = []

    def start(fields):
        started.append(Journey(tmp_path / str(len(started)), fields))
        return started[-1]

    yield start
    for each in started:
        each.store.close()


def test_every_field_has_a_sample():
    assert SAMPLES.keys() == set(TaskSpec.__struct_fields__), "add the field to tests/support/task_samples.py"


@pytest.mark.parametrize("fact", TaskFacts.__struct_fields__)
@pytest.mark.parametrize("model", [TaskSpec, TaskView, TaskEntry])
def test_a_fact_is_a_field_that_earlier_releases_never_see_unless_it_is_set(fact, model):
    defaults = {field.name: field.default for field in msgspec.structs.fields(model)}

    assert fact in defaults, f"append `{fact}: … | UnsetType = UNSET` to {model.__name__}"
    assert fact == "priority" or defaults[fact] is msgspec.UNSET


@pytest.mark.costly
@pytest.mark.parametrize("field", SAMPLES)
def test_a_field_survives_or_is_listed_as_dropped(field, journey):
    plain = journey({})
    baseline = plain.shown(plain.task_id)
    lost = set()

    for way in DROPPED:
        task = journey(SAMPLES[field])
        trace = {key: value for key, value in task.shown(task.task_id).items() if value != baseline.get(key)}
        assert trace, f"neither TaskView nor TaskEntry shows {field}"
        after = task.shown(getattr(task, way)())
        if any(key not in after or after[key] != value for key, value in trace.items()):
            lost.add(way)

    assert lost == {way for way, reasons in DROPPED.items() if field in reasons}, (
        f"declare {field} in TaskFacts, so that it is copied, or give the reason in DROPPED"
    )
