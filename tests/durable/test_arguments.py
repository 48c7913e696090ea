"""A task receives the arguments that a direct call would, or the call is refused."""

import dataclasses
import json
from collections import defaultdict
from datetime import datetime, timedelta
from types import MappingProxyType
from typing import Any
from zoneinfo import ZoneInfo

import dateutil.tz
import pytest

import tessera
from tessera.core.canonical_json import canonical
from tessera.core.limits import BRIEF_BYTES_MAX
from tessera.durable import InvalidValue
from tessera.durable.arguments import describe
from tessera.durable.declaration import Parameters
from tessera.testing import run_task, temporary_store
from tests.durable.generated_arguments import Patch, case, observed
from tests.erasure.conftest import url  # noqa: F401 - a fixture
from tests.support.engines import ENGINES
from tests.support.long_runs import LONG, costly_after

BERLIN = datetime(2027, 3, 23, 9, tzinfo=ZoneInfo("Europe/Berlin"))
TRANSFER = {"name": "Ann", "iban": "DE1", "amount": 5}
EXPECTED = "Ann,DE1,5 2027-03-30T09:00:00+02:00"


def transfer(fields: dict[str, Any], at: datetime) -> str:
    return f"{','.join(map(str, fields.values()))} {(at + timedelta(days=7)).isoformat()}"


def observer(hint):
    def observe(value):
        return observed(value)

    observe.__annotations__ = {"value": hint}
    return observe


@pytest.mark.parametrize("url", ENGINES, indirect=True)
def test_an_enqueued_call_sees_what_a_direct_call_does(url, world):  # noqa: F811
    cases = {seed: case(seed) for seed in range(200 if LONG else 20)}
    with tessera.open(url, runtime=world.runtime()) as store:
        app = tessera.App(store)
        handles = {}
        for seed, (hint, values) in cases.items():
            handles[seed] = app.task(observer(hint), name=f"seed{seed}").enqueue_many(values)
        app.worker(parallel=20).run(drain=True)

        for seed, (_, values) in cases.items():
            assert [handle.result(timeout=0) for handle in handles[seed]] == [*map(observed, values)], seed


@pytest.mark.parametrize("first_seed", costly_after(1, range(1_000, 11_000 if LONG else 1_500, 100)))
def test_generated_arguments_survive_the_canonical_form(first_seed):
    for seed in range(first_seed, first_seed + 100):
        hint, values = case(seed)
        parameters = Parameters(observer(hint), "observe", {})
        for value in values:
            encoded = parameters.encode((value,), {})
            encoded.require_exact()
            brief = json.loads(canonical(json.dumps(encoded.brief).encode(), "brief", BRIEF_BYTES_MAX))
            assert observed(parameters.arguments(brief, encoded.layout)["value"]) == observed(value), seed


def test_every_way_to_start_a_function_keeps_key_order_and_zones(pipeline):
    def flow(context, fields: dict[str, Any], at: datetime, results: list[str]):
        if results:
            return [*results, transfer(fields, at)]
        context.sleep(60)
        enqueued.append(context.enqueue(child, fields, at))
        return context.continue_as_new(fields, at, [transfer(fields, at), context.call(child, fields, at)])

    enqueued = []
    child = pipeline.child(transfer)
    pipeline.start(flow, TRANSFER, BERLIN, [])
    pipeline.finish()

    assert [*pipeline.result, enqueued[0].result(timeout=0)] == [EXPECTED] * 4
    assert run_task(child, TRANSFER, BERLIN).result == EXPECTED


def test_an_edit_is_authoritative_and_keeps_what_still_fits(pipeline):
    def flow(fields: dict[str, Any], at: datetime, patch: Patch):
        return [transfer(fields, at), sorted(patch.model_dump(exclude_unset=True))]

    pipeline.enqueue(flow, TRANSFER, BERLIN, Patch(at=BERLIN))
    brief = pipeline.task.brief
    brief["fields"] = {"bic": "X", "iban": "DE2", "name": "Ann"}
    brief["at"] = "2027-03-24T08:00:00Z"
    brief["patch"]["tags"] = ["urgent"]
    pipeline.store.edit_tasks([pipeline.task.task_id], brief=brief)
    pipeline.run()

    assert pipeline.result == ["Ann,DE2,X 2027-03-31T09:00:00+02:00", ["at", "tags"]]


def test_a_task_without_a_layout_gets_sorted_keys_and_an_offset(pipeline):
    task = pipeline.deploy(transfer)
    pipeline.store.define_queue("default")
    task_id = pipeline.store.enqueue("default", "flow", {"fields": TRANSFER, "at": BERLIN})
    pipeline.handle = task.handle(task_id)
    pipeline.run()

    assert pipeline.result == "5,DE1,Ann 2027-03-30T09:00:00+01:00"


def test_key_order_and_zones_do_not_make_a_call_different(pipeline):
    task = pipeline.deploy(transfer, unique=True)
    first = task.options(task_id="report").enqueue(TRANSFER, BERLIN)
    same = dict(sorted(TRANSFER.items())), datetime.fromisoformat(BERLIN.isoformat())

    assert task.options(task_id="report").enqueue(*same).task_id == first.task_id
    assert task.enqueue(*same).task_id == first.task_id


class Markup(str):
    pass


@dataclasses.dataclass
class Meeting:
    start: datetime

    def __post_init__(self):
        self.next_week = self.start + timedelta(days=7)


@dataclasses.dataclass
class Whole:
    size: int


@dataclasses.dataclass
class Fraction:
    size: float


def with_note(record):
    record._note = "urgent"
    return record


class Float64(float):
    """A subclass of `float`, as NumPy's is."""


@pytest.mark.parametrize(
    ("hint", "value", "message"),
    [
        (str, Markup("<b>"), r"value: Markup would reach the task as str\. Pass str\(\.\.\.\)"),
        (list[float], [Float64(0.5)], r"value\[0\]: Float64 would reach the task as float"),
        (Any, {"a": MappingProxyType({})}, "value.a: mappingproxy would reach the task as dict"),
        (dict[str, int], defaultdict(lambda: 1), "default of this defaultdict"),
        (datetime, BERLIN.replace(tzinfo=dateutil.tz.gettz("Europe/Berlin")), "dateutil .*ZoneInfo"),
        (Meeting, Meeting(BERLIN), "value.next_week: this attribute is not a field"),
        (Whole, with_note(Whole(1)), "value._note: this attribute is not a field"),
        (Whole | Fraction, Fraction(1.0), "Fraction would (reach the task|come back) as Whole"),
    ],
)
def test_what_cannot_arrive_unchanged_is_refused(pipeline, hint, value, message):
    with pytest.raises(InvalidValue, match=message):
        pipeline.deploy(observer(hint)).enqueue(value)
    assert not pipeline.store.tasks().tasks


@pytest.mark.parametrize("method", ["call", "enqueue"])
def test_a_refusal_stops_a_new_call_but_not_a_recorded_one(pipeline, monkeypatch, method):
    def flow(context):
        for text in ("recorded", "new"):
            getattr(context, method)(child, Markup(text))
            pipeline.effect(text)
            context.sleep(3_600)

    child = pipeline.child(observer(str))
    with monkeypatch.context() as as_in_an_earlier_release:
        as_in_an_earlier_release.setattr(describe, "layout_of", lambda *_: None)
        pipeline.start(flow)
    pipeline.effects.clear()

    assert "Markup would reach the task as str" in pipeline.run(3_600).last_error
    assert pipeline.effects == ["recorded"]
    assert len(pipeline.store.tasks(kind="observe").tasks) == 1


@pytest.mark.parametrize(
    ("layout", "outcome"),
    [
        ('[{"kind":"os.system","order":["x"],"items":[1]},{"members":{"fields":1,"at":1}}]', "5,DE1,Ann"),
        ('[{"kind":"int","members":{"name":1}},{"members":{"fields":1}}]', "5,DE1,Ann"),
        ('[{"zone":"../../etc/passwd"},{"members":{"at":1}}]', "does not know the time zone"),
        ('[{"members":{"at":7}}]', "layout: not written by this version"),
        ('[{"class":"os.system"}]', "layout: not written by this version"),
    ],
)
def test_a_forged_layout_changes_no_value(pipeline, layout, outcome):
    task = pipeline.deploy(transfer)
    pipeline.store.define_queue("default")
    brief = {"fields": TRANSFER, "at": BERLIN}
    pipeline.handle = task.handle(pipeline.store.enqueue("default", "flow", brief, layout=layout))
    ended = pipeline.finish()

    assert outcome in (ended.last_error or pipeline.result)


def test_rows_share_their_layout_and_plain_arguments_need_none(pipeline):
    task = pipeline.deploy(observer(list[dict[str, Any]]))

    assert len(task.child(([TRANSFER] * 10_000,), {})["layout"]) < 100
    assert "layout" not in task.child(([{"a": 1, "b": [0.5]}],), {})


def test_a_message_keeps_its_key_order_also_in_an_export(pipeline):
    def flow(context):
        return list(context.receive(dict[str, Any]))

    pipeline.enqueue(flow)
    for message in (TRANSFER, dict(sorted(TRANSFER.items()))):
        pipeline.handle.send(message, key="once")
    with temporary_store(pipeline.world) as store:
        store.import_lines(list(pipeline.store.export()))
        task = tessera.App(store).task(flow)
        task.app.worker().run_once()

        assert task.handle(pipeline.handle.task_id).result(timeout=0) == list(TRANSFER)


def test_a_message_that_would_lose_its_zone_is_refused(pipeline):
    pipeline.enqueue(lambda: None)

    with pytest.raises(InvalidValue, match="Europe/Berlin would reach the task with a fixed offset"):
        pipeline.handle.send({"times": [Patch(at=BERLIN)]})
    pipeline.handle.send(BERLIN.astimezone(ZoneInfo("UTC")))
