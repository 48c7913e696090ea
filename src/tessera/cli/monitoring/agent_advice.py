"""The checks that `tessera doctor` and `tessera wake doctor` run on the agents of a store.

They cover joined agents: sessions in the user's terminals that are woken for a queue's tasks. Each finding
has a level: `fine`, `note`, or `act` if the user must fix something.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Literal

from msgspec.structs import replace

import tessera
from tessera.cli.monitoring.agents import Agents
from tessera.core.errors import TesseraError
from tessera.maintenance.models import Advice, Diagnosis
from tessera.monitoring.agent_reasons import Reason


def added_to(diagnosis: Diagnosis, url: str) -> Diagnosis:
    """Return `diagnosis` extended with the findings about agents."""
    advice = [
        Advice("agents", _level(reason), reason.text, f"run `{reason.command}`" if reason.command else None)
        for reason in findings(url)
    ]
    is_ok = diagnosis.ok and all(entry.level != "act" for entry in advice)
    return replace(diagnosis, ok=is_ok, advice=[*diagnosis.advice, *advice])


def findings(url: str) -> list[Reason]:
    """Describe the joined agents, and give the reason for each queue whose tasks wait for an agent."""
    agents = Agents(url)
    reasons = [
        agents.problem_of(member)
        or Reason(
            f"{member.name} has joined {', '.join(member.queues)}, and is {member.state}", needs_user=False
        )
        for member in agents.listed.running
    ]
    reasons += [problem._replace(is_certain=False) for problem in agents.set_up_problems()]
    with suppress(TesseraError):  # the other checks report a store that cannot be read
        for queue, reason in _waiting(url):
            if reason not in reasons:
                reasons.append(reason._replace(text=f"queue {queue} waits: {reason.text}"))
    return reasons


def _level(reason: Reason) -> Literal["fine", "note", "act"]:
    if not reason.needs_user:
        return "fine"
    return "act" if reason.is_certain else "note"


def _waiting(url: str) -> Iterator[tuple[str, Reason]]:
    with tessera.open(url) as store:
        agents = Agents(url, lambda: store)
        for queue, health in store.health().queues.items():
            is_waiting = health.oldest_ready_age_seconds is not None
            if is_waiting and (reason := agents.why_waiting(queue, has_workers=bool(health.leased))):
                yield queue, reason
