"""The findings of `tessera doctor` about the sandbox of the current repository."""

from __future__ import annotations

from pathlib import Path
from typing import Literal

from tessera.core.errors import InvalidRequest
from tessera.swarm import config
from tessera.swarm.git import state_directory
from tessera.swarm.git.checkout import Checkout
from tessera.swarm.git.command import GitError
from tessera.swarm.sandbox import choice
from tessera.swarm.sandbox.sandbox import TURN_OFF, Sandbox, SandboxUnavailable
from tessera.upkeep.models import Advice


def for_checkout(directory: Path) -> list[Advice]:
    """Return what the sandbox would enforce if `tessera up` ran in a directory with a `swarm.toml`."""
    try:
        checkout = Checkout(directory)
        settings = config.read(checkout.root / config.FILE).sandbox
        if settings is None and (state := state_directory.find(checkout)):
            settings = choice.last_used(state)
        sandbox = Sandbox.open(settings, lambda _: None)
    except SandboxUnavailable as error:
        return [_advice("act", f"not available: {'; '.join(error.problems)}", TURN_OFF)]
    except (InvalidRequest, GitError, OSError) as error:
        return [_advice("note", f"not checked: {error}")]
    if settings is None:
        return [_advice("note", choice.NOTICE)]
    if sandbox is None:
        return [_advice("fine", "turned off, so agents run with all of your permissions")]
    return [_advice("fine", line) for line in (f"enforced by {sandbox.backend.name}", *sandbox.describe())]


def _advice(level: Literal["fine", "note", "act"], says: str, do: str | None = None) -> Advice:
    return Advice(level=level, subject="sandbox", says=says, do=do)
