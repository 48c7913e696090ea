"""Usage limits, the order of fallbacks, and the backoff after repeated failures."""

from __future__ import annotations

import asyncio

import pytest

from tessera.library import Tessera
from tessera.repository.config import Agents, Fallback
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.agents.agent_limits import AgentLimits
from tessera.team.agents.launching.choices import choices_of, pick
from tessera.testing import World

FALLBACKS = (Fallback(model="opus"), Fallback("codex"), Fallback("claude", account="spare"))
CHOICES = choices_of(Agents("claude", model="sonnet", mode="plan", fallback=FALLBACKS))


def test_a_fallback_inherits_settings_only_from_the_same_program() -> None:
    """One program's models and modes mean nothing to another."""
    assert [(str(choice), choice.mode) for choice in CHOICES] == [
        ("claude (sonnet)", "plan"),
        ("claude (opus)", "plan"),
        ("codex", None),
        ("claude (sonnet, account spare)", "plan"),
    ]


@pytest.mark.parametrize(
    ("retries", "paused", "index"),
    [
        (0, (), 0),
        (1, (), 1),
        (9, (), 3),
        (0, ("claude",), 2),
        (2, ("codex",), 3),
        (3, ("spare",), 0),
        (1, ("claude", "codex", "spare"), None),
    ],
)
def test_order_of_fallbacks(retries: int, paused: tuple[str, ...], index: int | None) -> None:
    """Each retry moves down the list, and entries whose account is paused are skipped."""
    assert pick(CHOICES, retries, dict.fromkeys(paused, 60)) == (None if index is None else CHOICES[index])


def test_backoff_after_repeated_failures(store: Tessera, world: World) -> None:
    """From the third task that fails with the same error, the worker waits 2 seconds, then 4."""
    spec = WorkerSpec("w", ".", ("q",), Agents("claude"))
    limits = AgentLimits(store, spec, lambda _: None, world.runtime())
    for number, expected_seconds in enumerate((0, 0, 2, 4)):
        limits.failed(f"t{number}", "out of memory")
        limits.invalidate()
        seconds = 0
        while asyncio.run(limits.may_claim()) != ["q"]:
            world.pass_seconds(1)
            seconds += 1
        assert seconds == expected_seconds


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("API_KEY=secret MODE='a b' /usr/bin/aider --yes", "aider"),
        ("API_KEY='top secret' aider # it's not closed", "sh"),
        ("aider --key=secret # it's not closed", "aider"),
    ],
)
def test_an_agent_is_not_named_after_a_variable_in_its_command(command: str, name: str) -> None:
    """The name appears in logs and in the names of accounts."""
    (choice,) = choices_of(Agents(command=command))

    assert (choice.name, choice.account) == (name, name)
