"""Fixtures for tests with real agent programs: a scripted model and home per module, and terminals per
test.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from tests.system.agents.homes import PROGRAMS, Home
from tests.system.agents.model import Model
from tests.system.agents.own_homes import own_home  # noqa: F401
from tests.system.agents.scripts import say
from tests.system.agents.terminals import Terminal

pytest.register_assert_rewrite("tests.system.agents.live_scenes", "tests.system.agents.wake_scenes")


@pytest.fixture(scope="module")
def shared_model() -> Iterator[Model]:
    """The scripted model that all tests in a module share."""
    model = Model()
    yield model
    model.close()


@pytest.fixture
def model(shared_model: Model) -> Model:
    """The shared model, reset to reply "Understood." until the test sets a script.

    It keeps the requests of earlier tests, so each test must use distinct prompts.
    """
    shared_model.script = say("Understood.")
    return shared_model


@pytest.fixture(scope="module")
def home(shared_model: Model) -> Iterator[Home]:
    """A home directory whose agents use the scripted model.

    It is shared within a module, because Codex copies itself into every new home.
    """
    assert (PROGRAMS / "claude").exists(), "the agent programs are not installed: run `make agent-programs`"
    home = Home(shared_model)
    yield home
    home.close()


@pytest.fixture
def terminal(home: Home) -> Iterator[Callable[..., Terminal]]:
    """A factory for terminals, which are closed after the test."""
    opened: list[Terminal] = []

    def make(*, plain: bool = False) -> Terminal:
        opened.append(Terminal(home, plain=plain))
        return opened[-1]

    yield make
    for screen in opened:
        screen.close()
