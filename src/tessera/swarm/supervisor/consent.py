"""Bind the user's consent to the settings that they were shown.

`swarm.toml` names commands. Without this, a `git pull`, or an agent that may only edit files, could run any.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from tessera.core.errors import InvalidRequest
from tessera.core.locations.repository_store import repository_of
from tessera.core.system.host_name import host_name
from tessera.features.user_tasks.names import TEAM_QUEUE
from tessera.swarm import config
from tessera.swarm.config import FILE, Budget, Swarm
from tessera.team.started.records import Consent, Records, Startable

DEFAULT_BUDGET: Final = Budget(day_usd=20.0, day_tokens=50_000_000)  # most tokens are cached input
NAMES_SHOWN_MAX: Final = 5
_TEAM_ID_CHARS: Final = 6
# Lowering one of these needs no new consent. None means that there is no limit.
_LIMITS: Final = ("count", "task_usd", "task_tokens", "timeout_seconds", *Budget.__struct_fields__)
_AGAIN: Final = "The user must run `tessera team` in a terminal of their own"


def read(root: Path) -> Swarm:
    """Read a checkout's settings, as they apply to the agents that a lead starts."""
    return with_budget(config.read(root / FILE))


def with_budget(swarm: Swarm) -> Swarm:
    """Return the settings with only the team's budget, which always has daily limits."""
    own = swarm.budgets.get(TEAM_QUEUE) or swarm.budgets.get(swarm.queues[0]) or Budget()
    budget = replace(
        own,
        day_usd=own.day_usd or DEFAULT_BUDGET.day_usd,
        day_tokens=own.day_tokens or DEFAULT_BUDGET.day_tokens,
    )
    return replace(swarm, budgets={TEAM_QUEUE: budget}, port=None)


def startable(swarm: Swarm) -> list[Startable]:
    """Return the `[[agents]]` blocks whose agents a lead may start."""
    return [
        Startable(name, block.executable, block.model)
        for name, block in swarm.named_blocks.items()
        if block.is_startable
    ]


def renewed(earlier: Consent | None, root: Path, swarm: Swarm) -> Consent:
    """Return a consent to `swarm`, the settings of the checkout `root`."""
    place = hashlib.sha256(os.fsencode(f"{host_name()}:{root}")).hexdigest()[:_TEAM_ID_CHARS]
    known = earlier or Consent(str(root), place, {}, [])
    is_copy = known.root != str(root) and Path(known.root).exists()  # a moved repository keeps its tasks
    team = place if is_copy else known.team
    return replace(
        known,
        root=str(root),
        team=team,
        settings=msgspec.to_builtins(swarm),
        agents=startable(swarm),
        reviewer=swarm.review.agent.executable if swarm.review.agent else "",
    )


def changes(consent: Consent, swarm: Swarm) -> list[str]:
    """Return the names of the settings in `swarm` that the consent does not cover."""
    try:
        agreed = msgspec.convert(consent.settings, Swarm)  # adds the defaults of a later version's settings
    except msgspec.ValidationError:
        return ["settings of another version"]
    return list(_differences(msgspec.to_builtins(agreed), msgspec.to_builtins(swarm), ()))


def approved(records: Records) -> tuple[Consent, Swarm]:
    """Return the consent and the current settings. Raise `InvalidRequest` unless it covers them."""
    consent = records.consent()
    if consent is None:
        raise InvalidRequest(f"the user has not allowed agents to be started here. {_AGAIN}")
    root = Path(consent.root)
    if not (root / FILE).exists() or not belongs(root, records):
        raise InvalidRequest(f"the repository has moved, or {root / FILE} is gone. {_AGAIN}")
    swarm = read(root)
    if changed := changes(consent, swarm):
        names = ", ".join(changed[:NAMES_SHOWN_MAX])
        raise InvalidRequest(f"{FILE} has changed since the user agreed to it ({names}). {_AGAIN}")
    return consent, swarm


def belongs(root: Path, records: Records) -> bool:
    """Return True if `root` is a checkout of the repository, and not of the one from which it was copied."""
    repository = repository_of(root)
    return repository is not None and repository.state == records.repository.state


def _differences(agreed: Any, current: Any, path: tuple[str, ...]) -> Iterator[str]:
    if isinstance(agreed, dict) and isinstance(current, dict):
        for name in agreed | current:
            yield from _differences(agreed.get(name), current.get(name), (*path, name))
    elif path == ("agents",) and len(agreed) == len(current):
        for before, after in zip(agreed, current, strict=True):
            yield from _differences(before, after, path)
    elif agreed != current and not _is_tighter(path[-1], agreed, current):
        yield ".".join(path)


def _is_tighter(name: str, agreed: Any, current: Any) -> bool:
    return name in _LIMITS and isinstance(current, int | float) and (agreed is None or current <= agreed)
