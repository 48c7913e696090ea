"""Find out whether a command concerns a team, without importing the team's packages."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tessera.library import Tessera


def coding_queues(store: Tessera, only: str | None) -> list[str]:
    """Return the names of the teams' task queues. With `only`, return at most that one."""
    from tessera.changes.names import with_landings

    return [name for name in with_landings(store.counts().queues) if only in (None, name)]
