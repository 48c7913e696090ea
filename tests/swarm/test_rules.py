"""Usage limits, the order of fallbacks, and the backoff after repeated failures."""

from __future__ import annotations

import asyncio
from datetime import UTC

import pytest

from tessera.core.failures.usage_limits import is_limit, limited_until
from tessera.core.times.timestamps import instant_us
from tessera.library import Tessera
from tessera.swarm.config import Agents, Fallback
from tessera.swarm.runners.agent_limits import AgentLimits
from tessera.swarm.runners.launching.choices import choices_of, pick
from tessera.swarm.spec import WorkerSpec
from tessera.testing import World

NOW = "2026-12-24T18:30"


@pytest.mark.parametrize(
    ("message", "until"),
    [
        ("You've hit your session limit \u00b7 resets 8pm (America/New_York)", "2026-12-25T01:00"),
        ("You've hit your weekly limit \u00b7 resets Dec 28, 9am (Europe/Berlin)", "2026-12-28T08:00"),
        ("Claude AI usage limit reached|1798146000", "2026-12-24T21:00"),
        (
            "You've hit your usage limit. Visit https://x.y to buy more credits or try again at 8:05 PM.",
            "2026-12-24T20:05",
        ),
        ("You've hit your usage limit. Try again in 3 days 5 hours.", "2026-12-27T23:30"),
        ("API Error: 429 Too Many Requests", "2026-12-24T18:40"),
        ("You're out of usage credits \u00b7 resets 8pm (UTC)", "2026-12-24T20:00"),
        ("Your org is out of usage \u00b7 contact your admin", "2026-12-24T18:40"),
        ("Your seat type doesn't include extra usage", "2026-12-24T18:40"),
        ("Your usage allocation has been disabled by your admin", "2026-12-24T18:40"),
        ("Your group's usage limit is set to $0", "2026-12-24T18:40"),
        ("Fable 5 requires usage credits", "2026-12-24T18:40"),
        ("Quota exceeded. Check your plan and billing details.", "2026-12-24T18:40"),
        ("You hit your spend cap set in your workspace.", "2026-12-24T18:40"),
        ("OSError: [Errno 122] Disk quota exceeded", None),
        ("I added a rate limiter; it resets at noon.", None),
        ("The tests pass.", None),
        ('File "app.py", line 429, in main', None),
        ("You've hit your usage limit. " + "So the text of this page says. " * 30, None),
    ],
)
def test_reset_time_of_a_usage_limit(message: str, until: str | None) -> None:
    """The reset time is parsed from the message, in the time zone that the message specifies."""
    found = limited_until(message, instant_us(f"{NOW}:00Z"), UTC)
    assert found == (until and instant_us(f"{until}:00Z"))


def test_a_summary_that_mentions_limits_is_not_a_limit() -> None:
    """Only a message that starts like a program's limit error counts."""
    assert is_limit("You've hit your session limit \u00b7 resets 8pm")
    assert is_limit('API Error: 429 {"type":"error"}')
    assert not is_limit("Added a retry for 429 Too Many Requests.")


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
    assert pick(CHOICES, retries, paused) == (None if index is None else CHOICES[index])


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
