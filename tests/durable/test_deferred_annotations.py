"""Annotations may use names that are defined later, or only for type checkers.

From Python 3.14, that needs no `__future__` import, so these modules have it only on earlier versions.
"""

import sys
from types import ModuleType

import pytest

from tessera.core.documents.plain_json import InvalidValue
from tessera.testing import run_task
from tessera.worker import Worker

FUTURE = "" if sys.version_info >= (3, 14) else "from __future__ import annotations\n"
HEADER = """
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, NotRequired, TypedDict
if TYPE_CHECKING:
    import tessera
    from decimal import Decimal
    from tessera import SyncTaskContext
    from tessera.worker import Context
"""


@pytest.fixture
def load(pipeline, monkeypatch):
    def load(source, **names):
        module = ModuleType("deferred_jobs")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        vars(module).update(app=pipeline.app, **names)
        exec(FUTURE + HEADER + source, vars(module))
        return module

    return load


@pytest.mark.parametrize("annotation", ["SyncTaskContext", "tessera.SyncTaskContext"])
def test_the_context_class_may_be_imported_only_for_type_checkers(load, annotation):
    jobs = load(f"""
@app.task
def double(ctx: {annotation}, number: int) -> int:
    return ctx.step("double", lambda: 2 * number)
""")

    assert run_task(jobs.double, 2).result == 4
    with pytest.raises(InvalidValue):
        jobs.double.enqueue("two")


@pytest.mark.parametrize("annotation", ["Decimal", "list[Decimal]", "Decimal | None", "Price"])
def test_another_such_name_gets_advice_when_the_task_is_used(load, annotation):
    jobs = load(f"""
@dataclass
class Price:
    amount: Decimal

@app.task
def pay(amount: {annotation}): ...
""")

    with pytest.raises(TypeError, match=r"'Decimal' is not defined.*outside `if TYPE_CHECKING`"):
        jobs.pay.enqueue(None)


LATER = """
@dataclass
class Order:
    lines: list[Line]
    extra: Extra | None = None

class Extra(TypedDict):
    first: Line
    second: NotRequired[Line]

@app.task
def total(order: Order, last: Line | None = None) -> Line:
    return Line(sum(line.amount for line in [*order.lines, order.extra["first"], last]))

class Line(NamedTuple):
    amount: int
"""


def test_classes_may_be_defined_after_their_use(load):
    jobs = load(LATER)
    order = jobs.Order([jobs.Line(1)], {"first": jobs.Line(2)})

    assert run_task(jobs.total, order, jobs.Line(3)).result == jobs.Line(6)


def test_a_task_inside_a_function_may_use_a_later_local_class(load):
    jobs = load("""
def declare():
    @app.task
    def unwrap(context: SyncTaskContext, box: Box) -> int:
        return box.value

    @dataclass
    class Box:
        value: int

    return unwrap, Box
""")
    unwrap, box = jobs.declare()

    assert run_task(unwrap, box(3)).result == 3


def test_a_steps_return_type_counts_although_its_parameters_type_is_unknown(pipeline, load):
    source = """
@dataclass
class {0}:
    amount: int

def price(amount: Decimal) -> {0}:
    return {0}(amount)
"""

    def flow(context):
        result = context.step("price", jobs.price, 3)
        context.sleep(1)
        return [type(result).__name__, result.amount]

    jobs = load(source.format("Price"))
    pipeline.start(flow)
    jobs = load(source.format("Quote"))
    pipeline.run(1)

    assert pipeline.result == ["Quote", 3]


def test_a_handler_may_use_such_names(pipeline, load):
    pipeline.store.define_queue("q")
    pipeline.store.enqueue("q", "Hello")
    worker = Worker("q", pipeline.store)
    load("@worker.handles()\ndef greet(lease, context: Context) -> Decimal: return 1", worker=worker)

    assert worker.run_once().output == 1
