"""The agent programs work with the scripted model: what the other tests here build on."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import say
from tests.system.agents.terminals import Terminal

ONCE = {"claude": ("claude", "-p"), "codex": ("codex", "exec", "--skip-git-repo-check")}


@pytest.mark.parametrize("program", ONCE)
def test_asked_once(home: Home, model: Model, program: str) -> None:
    """Asked once, a program prints what the model says, and the model sees the prompt once."""
    model.script = say("The moon is full.")
    prompt = f"How is the moon, {program}?"
    assert "The moon is full." in home.run(*ONCE[program], prompt)
    assert model.times_seen(prompt) == 1


@pytest.mark.parametrize("plain", [True, False], ids=["plain", "tmux"])
@pytest.mark.parametrize("program", ONCE)
def test_live(terminal: Callable[..., Terminal], model: Model, program: str, plain: bool) -> None:
    """In a terminal a program starts without a question, takes what is typed, and ends in the shell."""
    screen = terminal(plain=plain)
    screen.start(program)
    model.script = say("The moon is full.")
    prompt = f"How is the moon in {'a plain terminal' if plain else 'tmux'}, {program}?"
    screen.enter(prompt)
    screen.until("The moon is full")
    assert model.times_seen(prompt) == 1
    screen.leave()


def test_adapters_have_a_node_that_is_new_enough(home: Home) -> None:
    """Also where the machine's own is older."""
    found = "from tessera.swarm.programs import program; print(program('claude', print).command[0])"
    version = home.run(home.run("python", "-c", found).strip(), "--version")
    assert int(version[1:].partition(".")[0]) >= 22
