"""A step's recorded result or exception names a secret of the environment, instead of holding it."""

import os
from dataclasses import dataclass

import pytest

SECRET = "open-sesame-0123456789"


@dataclass
class Login:
    header: str


def returned():
    return Login(f"Token {os.environ[os.environ['VARIABLE']]}")


def raised():
    raise ValueError(returned().header)


@pytest.fixture(params=[returned, raised])
def start(request, pipeline, monkeypatch):
    def flow(context):
        try:
            header = context.step("log in", request.param).header
        except ValueError as error:
            header = str(error)
        context.sleep(1)
        return header

    def start(variable):
        monkeypatch.setenv("VARIABLE", variable)
        monkeypatch.setenv(variable, SECRET)
        task = pipeline.start(flow)
        assert "sesame" not in repr(pipeline.store.steps(task.task_id, inputs=True))

    return start


@pytest.mark.parametrize("current", [SECRET, "rotated-sesame-9876543210"])
def test_a_replay_and_the_output_have_the_current_value(pipeline, start, monkeypatch, current):
    start("SERVICE_TOKEN")
    monkeypatch.setenv("SERVICE_TOKEN", current)
    pipeline.run(1)

    assert pipeline.result == f"Token {current}"


@pytest.mark.parametrize(
    ("value", "problem"), [(None, "is not set"), ("reports/december.csv", "has changed")]
)
def test_a_variable_that_is_missing_or_may_be_other_data_stops_the_replay(
    pipeline, start, monkeypatch, value, problem
):
    start("STRIPE_KEY")
    monkeypatch.setenv("STRIPE_KEY", value) if value else monkeypatch.delenv("STRIPE_KEY")
    assert f"STRIPE_KEY, which {problem}" in pipeline.run(1).last_error
    monkeypatch.setenv("STRIPE_KEY", SECRET)
    pipeline.retry()

    assert pipeline.result == f"Token {SECRET}"
