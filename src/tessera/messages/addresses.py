"""Resolution of an address or id to exactly one agent. Performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tessera.core.errors import NotFound
from tessera.messages.agents import Book, Subject
from tessera.messages.errors import AmbiguousAgent

_CANDIDATES_SHOWN_MAX: Final = 10


class AgentId(str):
    """A string that selects an agent by id instead of by address.

    `Mail` treats a plain `str` as an address and an `AgentId` as an id. It never guesses from the content.

    Example:
        mail.ls(AgentId("0199b8f4-8d3a-7c21-9a44-6f85b7320ea1"))
    """

    __slots__ = ()


def resolve(book: Book, wanted: str, catalog: str) -> Subject:
    """Return the agent with the given `AgentId` or address.

    Raises `NotFound` if no agent matches and `AmbiguousAgent` if several do.
    """
    lookup = _by_id if isinstance(wanted, AgentId) else _by_address
    found = lookup(book.subjects, wanted)
    if not found:
        detail = f"no agent {wanted!r} found in catalog {catalog}"
        if book.faults:
            detail += f"; {len(book.faults)} agent file(s) cannot be read, including: {book.faults[0]}"
        raise NotFound(detail)
    if len(found) > 1:
        candidates = ", ".join(
            f"{subject.agent.known_id} ({subject.place})" for subject in found[:_CANDIDATES_SHOWN_MAX]
        )
        raise AmbiguousAgent(f"{wanted!r} matches {len(found)} agents: {candidates}")
    return found[0]


def _by_id(subjects: Iterable[Subject], wanted: str) -> list[Subject]:
    return [subject for subject in subjects if subject.agent.known_id == wanted]


def _by_address(subjects: Iterable[Subject], wanted: str) -> list[Subject]:
    """Return the agents that have this address.

    Retired agents are returned only if no active agent matches.
    """
    split = {(wanted[:dot], wanted[dot + 1 :]) for dot, char in enumerate(wanted) if char == "."}
    found = [subject for subject in subjects if _has_address(subject, wanted, split)]
    return [subject for subject in found if not subject.agent.retired] or found


def _has_address(subject: Subject, wanted: str, split: set[tuple[str, str]]) -> bool:
    agent = subject.agent
    return agent.local_address == wanted or (agent.host, agent.local_address) in split
