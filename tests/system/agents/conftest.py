"""What tests with real agent programs share: a scripted model and a home for each file of tests, and
terminals for each test.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from tests.system.agents.homes import PROGRAMS, Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import say
from tests.system.agents.terminals import Terminal

pytest.register_assert_rewrite("agents.live_scenes", "agents.wake_scenes")


@pytest.fixture(scope="module")
def shared_model() -> Iterator[Model]:
    """The model of all tests of a file."""
    model = Model()
    yield model
    model.close()


@pytest.fixture
def model(shared_model: Model) -> Model:
    """The model, which says a word and ends its turn until a test gives it a script. It remembers what other
    tests asked, so prompts differ between tests.
    """
    shared_model.script = say("Understood.")
    return shared_model


@pytest.fixture(scope="module")
def home(shared_model: Model) -> Iterator[Home]:
    """A home whose agents ask that model. Codex copies itself into a new home, so all tests of a file have
    the same one.
    """
    assert (PROGRAMS / "claude").exists(), "the agent programs are not installed: run `make agent-programs`"
    home = Home(shared_model)
    yield home
    home.close()


@pytest.fixture
def terminal(home: Home) -> Iterator[Callable[..., Terminal]]:
    """Opens terminals; they close with the test."""
    opened: list[Terminal] = []

    def make(*, plain: bool = False) -> Terminal:
        opened.append(Terminal(home, plain=plain))
        return opened[-1]

    yield make
    for one in opened:
        one.close()
