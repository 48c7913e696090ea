"""Say why a joined agent is not working, from what its program has recorded. Performs no I/O.

The user's `status` and the agent's senders all show this one reason.
"""

from __future__ import annotations

from collections.abc import Callable

from tessera.core.times.timestamps import moment, rfc3339
from tessera.team.joined.sessions.holder import Turn
from tessera.wake.reporting.presence import Problem
from tessera.wake.sessions.claude import HOLDS_WAKE


def usage_limit_problem(turn: Turn, now_us: int) -> Problem | None:
    """Describe the usage limit that has ended an agent's last turn, unless it has reset."""
    if turn.resets_us > now_us:
        until = moment(rfc3339(turn.resets_us))
        return Problem(f"has reached its usage limit, until {until}. To continue sooner, prompt it")
    if turn.stop == "limited" and not turn.resets_us:
        return Problem("has reached a usage limit or a rate limit. To continue, prompt it")
    return None


def unresponsive_problem(
    activity: str, troubles: list[str], holds_wake: Callable[[], bool]
) -> Problem | None:
    """Describe an agent that waits at a dialog, or that has the `troubles` of being woken in vain."""
    if not (troubles or activity == "blocked"):
        return None
    if holds_wake():
        return Problem(HOLDS_WAKE)
    if activity == "blocked":
        return Problem("is waiting for your answer to a dialog in its terminal")
    return Problem(f"{troubles[0]}. Look for an error or a usage limit in its terminal, then prompt it")
