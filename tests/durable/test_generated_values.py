"""A value that differs in every run stops a task once, and each remedy in its error works as printed."""

import re
import shlex
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from uuid import UUID, uuid4

import pydantic
import pytest
from click.testing import CliRunner

import tessera
from tessera.cli.main import main
from tessera.testing import World
from tests.durable.pipelines import Pipeline


class Order(pydantic.BaseModel):
    item: str
    id: UUID = pydantic.Field(default_factory=uuid4)
    at: datetime = pydantic.Field(default_factory=lambda: datetime.now(UTC))


@pytest.fixture
def pipeline(tmp_path):
    world = World(now_us=0)  # the command's clock is the real one, and a store's never runs backwards
    with tessera.open(str(tmp_path / "store.db"), runtime=world.runtime()) as store:
        yield Pipeline(store, world)


@pytest.fixture
def follow(pipeline, tmp_path):
    def follow(option):
        """Run the command with this option in the stopped task's error, and return the task at its end."""
        (command,) = re.findall(rf"`tessera (retry \S+ {option})`", pipeline.finish().last_error)
        result = CliRunner().invoke(main, [*shlex.split(command), "--store", str(tmp_path / "store.db")])
        assert result.exit_code == 0, result.output
        pipeline.world.now_us = round(datetime.now(UTC).timestamp() * 1e6)
        return pipeline.finish()

    return follow


def model(context, effect, order=None):
    order = order or Order(item="lamp")
    context.step("save", lambda order: effect("save"), order)
    context.step("mail", lambda: order and effect("mail"))
    context.step("label", lambda text: effect("label"), f"Order {order.id}")


def directory(context, effect):
    def write(path):
        path.write_text(effect("write"))

    with tempfile.TemporaryDirectory() as name:
        context.step("write", write, Path(name, "a.txt"))
        context.step("copy", lambda target: effect("copy"), f"{name}/b.txt")
        context.step("read", lambda: Path(name, "a.txt").read_text() and effect("read"))


@pytest.mark.parametrize("steps", [model, directory])
def test_one_reuse_covers_every_step_and_every_later_replay(pipeline, follow, steps):
    def flow(context):
        steps(context, lambda name: pipeline.effect(name))
        context.sleep(1)
        context.sleep(1)

    pipeline.start(flow)

    assert follow("--reuse-changed").state == "done", pipeline.task.last_error
    assert len(pipeline.effects) == 3


@pytest.mark.parametrize("steps", [model, directory])
def test_a_rerun_repeats_the_steps_once(pipeline, follow, steps):
    def flow(context):
        steps(context, lambda name: pipeline.effect(name))
        context.sleep(1)

    pipeline.start(flow)

    assert follow("--rerun-changed").state == "done", pipeline.task.last_error
    assert pipeline.effects == pipeline.effects[:3] * 2


def test_a_value_that_comes_from_a_step_stops_nothing(pipeline):
    def flow(context):
        model(context, lambda name: pipeline.effect(name), context.step("create", Order, item="lamp"))
        context.sleep(1)

    pipeline.start(flow)

    assert (pipeline.finish().state, len(pipeline.effects)) == ("done", 3)


@pytest.mark.parametrize("later", ["step", "question"])
def test_a_reuse_covers_neither_another_change_nor_an_answer(pipeline, follow, later):
    prices = [100]

    def flow(context):
        order = Order(item="lamp")
        context.step("save", str, order)
        if later == "step":
            context.step("pay", lambda *_: None, order, prices[0])
        else:
            context.approval(f"Pay for {order.id}?")
        context.sleep(1)

    pipeline.start(flow)
    prices[0] = 900
    for question in pipeline.questions:
        pipeline.answer(question)

    assert "step 2 has changed" in follow("--reuse-changed").last_error
