"""Find the queues that hold coding agents' tasks, without importing the packages that run those agents.

Such a queue is recognized by its companion queue of landings, the tasks that merge finished branches.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tessera.library import Tessera


def coding_queues(store: Tessera, only: str | None) -> list[str]:
    """Return the names of the teams' task queues. With `only`, return at most that one."""
    from tessera.changes.names import with_landings

    return [name for name in with_landings(store.counts().queues) if only in (None, name)]
