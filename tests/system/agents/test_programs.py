"""Smoke tests of the agent programs against the scripted model, which the other tests here rely on."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest

from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import say
from tests.system.agents.terminals import Terminal

ONE_SHOT = {"claude": ("claude", "-p"), "codex": ("codex", "exec", "--skip-git-repo-check")}


@pytest.mark.parametrize("program", ONE_SHOT)
def test_one_shot_run(home: Home, model: Model, program: str) -> None:
    """A one-shot run prints the model's reply, and the model sees the prompt once."""
    model.script = say("The moon is full.")
    prompt = f"How is the moon, {program}?"
    assert "The moon is full." in home.run(*ONE_SHOT[program], prompt)
    assert model.times_seen(prompt) == 1


@pytest.mark.parametrize("plain", [True, False], ids=["plain", "tmux"])
@pytest.mark.parametrize("program", ONE_SHOT)
def test_live(terminal: Callable[..., Terminal], model: Model, program: str, plain: bool) -> None:
    """In a terminal, a program starts without setup dialogs, accepts input and exits to the shell."""
    screen = terminal(plain=plain)
    screen.start(program)
    model.script = say("The moon is full.")
    prompt = f"How is the moon in {'a plain terminal' if plain else 'tmux'}, {program}?"
    screen.enter(prompt)
    screen.until("The moon is full")
    assert model.times_seen(prompt) == 1
    screen.leave()


def test_adapters_have_a_node_that_is_new_enough(home: Home) -> None:
    """The adapters run on Node.js 22 or later, even if the system's version is older."""
    code = "from tessera.swarm.runners.programs import program; print(program('claude', print).command[0])"
    version = home.run(home.run("python", "-c", code).strip(), "--version")
    assert int(version[1:].partition(".")[0]) >= 22


def test_programs_have_only_loopback(home: Home) -> None:
    """As root, as in CI, the programs run in a network namespace of their own."""
    code = "import socket; print(*(name for _, name in socket.if_nameindex()))"
    own_namespace = os.readlink("/proc/thread-self/ns/net") != os.readlink(f"/proc/{os.getppid()}/ns/net")
    assert own_namespace == (os.geteuid() == 0)
    assert not own_namespace or home.run("python", "-c", code).split() == ["lo"]
