"""Keep the settings that the user has agreed to. Started agents run with these, whatever `swarm.toml` says.

`swarm.toml` names commands. Without this, a `git pull`, or an agent that may only edit files, could run any.

The stored copy is the user's *consent*, which `tessera team` asks for. It covers the agents that a *lead*,
the agent in the user's terminal, starts. Lower limits take effect without a new consent.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from tessera.core.documents import lenient
from tessera.core.errors import InvalidRequest
from tessera.core.grouping import group_by
from tessera.core.locations.repository_store import repository_of
from tessera.core.names import TEAM_QUEUE
from tessera.core.system.disk_writes import write_atomically
from tessera.repository import config
from tessera.repository.config import DEFAULT_DAY_TOKENS, DEFAULT_DAY_USD, FILE, Budget, TeamConfig
from tessera.repository.workspace import included_files
from tessera.team.agents.daily_budget import is_subscription
from tessera.team.started.records import Consent, Records, Startable, team_id

NAMES_SHOWN_MAX: Final = 5
# Lowering one of these needs no new consent. None means that there is no limit.
_LIMITS: Final = ("count", "task_usd", "task_tokens", "timeout_seconds", *Budget.__struct_fields__)
# Without one of these, the default daily budget applies, so setting a higher one raises it.
_DEFAULTS: Final = {"day_usd": DEFAULT_DAY_USD, "day_tokens": DEFAULT_DAY_TOKENS}
_OTHER_VERSION: Final = "The consent was stored by another version. To renew it, run `tessera team`."


class Approved(NamedTuple):
    """What started agents run with. `notice` names the edits of `swarm.toml` that are not in effect."""

    consent: Consent
    settings: TeamConfig
    notice: str


def read(root: Path) -> TeamConfig:
    """Read a checkout's settings, as they apply to the agents that a lead starts."""
    return as_agreed_to(config.read(root / FILE), root)


def as_agreed_to(settings: TeamConfig, root: Path) -> TeamConfig:
    """Return the settings of the checkout `root` in the form in which the user agrees to them."""
    return _with_included(with_budget(settings), root)


def _with_included(settings: TeamConfig, root: Path) -> TeamConfig:
    """Make `.worktreeinclude` part of the settings, so that a later pattern needs consent too."""
    if settings.workspace.include is not None:
        return settings
    return replace(settings, workspace=replace(settings.workspace, include=included_files.in_file(root)))


def with_budget(settings: TeamConfig) -> TeamConfig:
    """Return the settings with only the leads' queue under `budgets`, by default like the first queue."""
    budget = settings.budgets.get(TEAM_QUEUE) or settings.budgets.get(settings.queues[0]) or Budget()
    return replace(settings, budgets={TEAM_QUEUE: budget}, port=None)


def startable(settings: TeamConfig) -> list[Startable]:
    """Return the `[[agents]]` blocks whose agents a lead may start."""
    return [
        Startable(name, block.executable, block.model, is_subscription(block.executable, block.model))
        for name, block in settings.named_blocks.items()
        if block.is_startable
    ]


def renewed(earlier: Consent | None, root: Path, settings: TeamConfig) -> Consent:
    """Return a consent to the `settings` of the checkout `root`."""
    known = earlier or Consent(str(root), team_id(root), {}, [])
    team = team_id(root) if original_of(known, root) else known.team  # a moved repository keeps its tasks
    return replace(
        known,
        root=str(root),
        team=team,
        settings=msgspec.to_builtins(settings),
        agents=startable(settings),
        is_confirmed=True,
        reviewer=settings.review.agent.executable if settings.review.agent else "",
    )


def original_of(consent: Consent, root: Path) -> Records | None:
    """Return the records of the repository from which `root` and its consent were copied, if it was."""
    here = repository_of(root)
    there = repository_of(Path(consent.root)) if Path(consent.root).exists() else None
    if there is None or (here and here.state == there.state):
        return None
    records = Records(there)
    return records if (other := records.consent()) and other.team == consent.team else None


def agreed(consent: Consent) -> TeamConfig:
    """Return the settings of a consent, with the defaults of any that a later version has added."""
    try:
        settings = _with_included(
            msgspec.convert(_without_nulls(consent.settings), TeamConfig), Path(consent.root)
        )
    except msgspec.ValidationError:
        raise InvalidRequest(_OTHER_VERSION) from None
    if "budget" in consent.settings:
        return settings
    # Version 0.8 stored the defaults as limits of the leads' queue.
    budget = settings.budgets.get(TEAM_QUEUE, Budget())
    defaults = {name: None for name in ("day_usd", "day_tokens") if getattr(budget, name) == _DEFAULTS[name]}
    return replace(settings, budgets={TEAM_QUEUE: replace(budget, **defaults)})


def changes(consent: Consent, settings: TeamConfig) -> list[str]:
    """Return the names of those `settings` that the consent does not cover."""
    try:
        return list(
            _differences(msgspec.to_builtins(_tightened(consent, settings)), msgspec.to_builtins(settings))
        )
    except InvalidRequest:
        return ["settings of another version"]


def approved(records: Records) -> Approved:
    """Return the agreed settings, with any lower limits of `swarm.toml`. Raise `InvalidRequest` if none."""
    consent = records.consent()
    if (problem := records.missing_consent()) or consent is None:
        raise InvalidRequest(problem)
    root = Path(consent.root)
    last = lenient.read(records.limits, TeamConfig) or agreed(consent)
    try:
        current = read(root) if (root / FILE).exists() else None
    except (InvalidRequest, OSError):
        return Approved(consent, _tightened(consent, last), _notice("cannot be read", "see why"))
    if current is None:
        return Approved(consent, _tightened(consent, last), "")
    if current != last:  # so that a stash or a typo does not raise a limit again
        with suppress(OSError):
            write_atomically(records.limits, msgspec.json.encode(current))
    names = ", ".join(changes(consent, current)[:NAMES_SHOWN_MAX])
    notice = names and _notice(f"has changed ({names})", "apply the change")
    return Approved(consent, _tightened(consent, current), notice)


def _without_nulls(settings: Any) -> Any:
    """Drop the nulls, which stand for absent settings, so that any newer defaults apply."""
    if not isinstance(settings, dict):
        return settings
    return {name: _without_nulls(value) for name, value in settings.items() if value is not None}


def _notice(what: str, purpose: str) -> str:
    return f"{FILE} {what}. Agents keep the settings that were agreed to. To {purpose}, run `tessera team`."


def _tightened(consent: Consent, current: TeamConfig) -> TeamConfig:
    """Return the agreed settings, with each limit that `current` has lowered."""
    limited = _with_lower_limits(msgspec.to_builtins(agreed(consent)), msgspec.to_builtins(current))
    try:
        return msgspec.convert(limited, TeamConfig)
    except msgspec.ValidationError:  # a limit does not suit the agreed program
        return agreed(consent)


def _with_lower_limits(agreed: Any, current: Any, name: str = "") -> Any:
    if isinstance(agreed, dict) and isinstance(current, dict):
        return {key: _with_lower_limits(value, current.get(key), key) for key, value in agreed.items()}
    if name == "agents" and isinstance(agreed, list | tuple):
        edited = {key: iter(blocks) for key, blocks in group_by(current, _identity).items()}
        return [
            _with_lower_limits(block, next(edited.get(_identity(block), iter(())), block)) for block in agreed
        ]
    highest = _DEFAULTS.get(name, inf) if agreed is None else agreed
    is_lower = name in _LIMITS and isinstance(current, int | float) and current <= highest
    return current if is_lower else agreed


def _identity(block: dict[str, Any]) -> tuple[str | None, ...]:
    """Return what distinguishes an `[[agents]]` block from the others, even if they are reordered."""
    return tuple(map(block.get, ("name", "program", "command", "model")))


def _differences(agreed: Any, current: Any, path: tuple[str, ...] = ()) -> Iterator[str]:
    if isinstance(agreed, dict) and isinstance(current, dict):
        for name in agreed | current:
            yield from _differences(agreed.get(name), current.get(name), (*path, name))
    elif path == ("agents",) and len(agreed) == len(current):
        for before, after in zip(agreed, current, strict=True):
            yield from _differences(before, after, path)
    elif agreed != current:
        yield included_files.FILE if path == ("workspace", "include") else ".".join(path)
