"""Warn agents that work on tasks in one checkout at the same time.

Each running session is a `Member`. A *lead* is an agent that delegates tasks to the others.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from tessera.core.locations.repository_store import repository_of
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.notices import IN_TURN, Notice
from tessera.wake.presence import Member

_WARNING: Final = (
    "{name} is working on another task in your checkout. Continue, but change and commit only the files that "
    "your task needs, and do not switch branches."
)
_ADVICE: Final = (
    "{names} share a checkout, where their edits can collide. For a task that changes files, set worktree to "
    '"change" instead.'
)


class Neighbours:
    """The agents that share one session's checkout. Each is mentioned once. The methods block."""

    def __init__(self, session: JoinedSession) -> None:
        self._session = session
        self._mentioned: set[str] = set()

    def notices(self) -> list[Notice]:
        """Return a warning about each other agent that holds a task in the checkout, if this one does too."""
        me = self._session.member
        working = [other for other in self._session.members() if other.holds_task] if me.holds_task else []
        names = [other.name for other in working if other.name != me.name and _root(other) == _root(me)]
        warnings = (Notice(f"shared with {name}", _WARNING.format(name=name), IN_TURN) for name in names)
        return [warning for warning in warnings if warning.key not in self._mentioned and _root(me)]

    def note_read(self, notices: Iterable[Notice]) -> None:
        """Note that the agent has got these notices."""
        self._mentioned.update(notice.key for notice in notices if notice.key.startswith("shared with "))

    def advice(self, queue: str) -> str:
        """Return what a lead with several unfinished tasks should know about the agents that take them."""
        by_root: dict[Path | None, list[str]] = {}
        for member in self._session.members():
            if member.serves(queue) and member.name != self._session.name:
                by_root.setdefault(_root(member), []).append(member.name)
        shared = next((" and ".join(names) for root, names in by_root.items() if root and len(names) > 1), "")
        if not shared or shared in self._mentioned:
            return ""
        self._mentioned.add(shared)
        return _ADVICE.format(names=shared)


def _root(member: Member) -> Path | None:
    repository = repository_of(Path(member.directory))
    return repository and repository.root
