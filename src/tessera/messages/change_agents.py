"""Operations that add, rename and retire agents, and assign ids to old agents that have none.

They lock and change the `Catalog`, the directory of all mail. A `Subject` is an agent with its directory
there, and a `Book` lists all agents. A bus address has the form `HOST.ADDRESS`. A legacy identity is the name
that identified an agent before ids existed, and it is contested if several agents had it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import msgspec

from tessera.core.errors import InvalidRequest, InvalidState, Unavailable
from tessera.messages import address_book, file_lock, legacy_identities, naming
from tessera.messages.address_book import Agent, Book, Catalog, Subject
from tessera.messages.directories import Directory
from tessera.messages.errors import AmbiguousAgent, LedgerDamaged
from tessera.messages.mailboxes import Boxes

_DIRECTORIES_MAX: Final = 1_000  # Per host and address.


def add(catalog: Catalog, bus_address: str, name: str | None = None, id: str | None = None) -> Subject:
    """Create an agent and its mailboxes at `bus_address`, such as `laptop.reviewer`.

    `id` defaults to a new UUIDv7. The address of a moved or retired agent can be reused.

    Raises `InvalidState` if the address or id is in use, and may raise `InvalidRequest` or `Unavailable`.
    """
    host, address = split(bus_address)
    with _locked(catalog) as (root, book):
        _require_free(book, host, address)
        new_id = id or naming.dashed(catalog.runtime.new_id(""))
        agent = Agent(
            id=new_id, host=host, identity=_identity(book, host, address), address=address, name=name
        )
        fault = agent.fault()
        if fault is not None:
            raise InvalidRequest(fault)
        if any(entry.agent.known_id == new_id for entry in book.subjects):
            raise InvalidState(f"the id {new_id!r} is already in use by another agent")
        subject = Subject(agent, host, agent.identity)
        with (
            root.make_sub(address_book.AGENTS, sync=True) as hosts,
            hosts.make_sub(host, sync=True) as folder,
            folder.make_sub(subject.folder, sync=True) as home,
            Boxes.make(home, sync=True),
        ):
            home.create(address_book.DECLARATION, address_book.declaration(agent))
        return subject


def move(catalog: Catalog, wanted: str, bus_address: str) -> Subject:
    """Change the address of the agent `wanted` to `bus_address`, keeping its id and mail.

    The host must stay the same: in `laptop.ann`, the host is `laptop`. Raises `InvalidRequest` otherwise. May
    also raise `NotFound`, `AmbiguousAgent`, `InvalidState` or `Unavailable`.
    """
    host, address = split(bus_address)
    with _locked(catalog) as (_, book):
        subject = address_book.resolve(book, wanted, catalog.path)
        if subject.agent.retired:
            raise InvalidState(f"agent {subject.agent.known_id} is retired, so it has no address to change")
        if host != subject.agent.host:
            raise InvalidRequest(
                f"agent {subject.agent.known_id} cannot move off host {subject.agent.host!r}: "
                "choose an address on the same host"
            )
        _require_free(book, host, address, ignore=subject)
        return _save_agent(catalog, subject, msgspec.structs.replace(subject.agent, address=address))


def retire(catalog: Catalog, wanted: str) -> Subject:
    """Retire an agent, freeing its address but keeping its id and mail. Idempotent.

    Raises `NotFound`, `AmbiguousAgent` or `Unavailable`.
    """
    with _locked(catalog) as (_, book):
        subject = address_book.resolve(book, wanted, catalog.path)
        return _save_agent(catalog, subject, msgspec.structs.replace(subject.agent, retired=True))


def migrate_ids(catalog: Catalog) -> list[Subject]:
    """Assign an id to each agent that lacks one, and return the agents that changed.

    An agent's existing name, such as `laptop.ann`, becomes its id. If a retired and an active agent share a
    name, the retired one gets a UUIDv7 instead. An interrupted run can be repeated, and assigns the same ids.

    Raises `AmbiguousAgent`, before writing anything, if a conflict remains, such as two active agents with
    the same name. May also raise `LedgerDamaged` or `Unavailable`.
    """
    with _locked(catalog) as (root, book):
        if book.faults:
            raise LedgerDamaged(f"cannot migrate ids while an agent's file is unreadable: {book.faults[0]}")
        contested = legacy_identities.read(root)
        new_ids = _fresh_ids(catalog, book, contested)
        now_contested = {legacy: frozenset(ids) for legacy, ids in contested.items()}
        for subject, new_id in new_ids.items():
            legacy = subject.agent.legacy_identity
            if new_id != legacy:
                now_contested[legacy] = now_contested.get(legacy, frozenset()) | {new_id}
        if now_contested != contested:
            with root.make_sub(legacy_identities.CONTROL, sync=True) as control:
                control.replace(legacy_identities.COLLISIONS, legacy_identities.encode(now_contested))
            catalog.runtime.crash_point("message.collisions")
        return [
            _save_agent(catalog, subject, msgspec.structs.replace(subject.agent, id=new_id))
            for subject, new_id in new_ids.items()
        ]


def split(bus_address: str) -> tuple[str, str]:
    """Split `HOST.ADDRESS` at the first dot. Raises `InvalidRequest` if either part is invalid."""
    host, dot, address = bus_address.partition(".")
    if not (dot and naming.is_address(host) and naming.is_address(address)):
        raise InvalidRequest(
            f"{bus_address!r} is not a valid HOST.ADDRESS, such as laptop.reviewer: use dot-separated "
            "words of a-z, 0-9 and -"
        )
    return host, address


@contextmanager
def _locked(catalog: Catalog) -> Iterator[tuple[Directory, Book]]:
    """Context manager that locks the mail directory. Yields the directory and the address book."""
    try:
        root = catalog.make()
        with file_lock.exclusive(root, catalog.runtime):
            yield root, address_book.read_book(root)
    except OSError as error:
        raise Unavailable(f"the mail directory {catalog.path} cannot be changed: {error.strerror}") from error


def _require_free(book: Book, host: str, address: str, ignore: Subject | None = None) -> None:
    for entry in book.subjects:
        if entry != ignore and entry.agent.bus_address == f"{host}.{address}":
            raise InvalidState(
                f"the address {host}.{address} is already used by agent {entry.agent.known_id}"
            )


def _identity(book: Book, host: str, address: str) -> str:
    """Choose a new agent's `identity`, which names its directory: `address`, or `address~2` if taken."""
    taken = {entry.folder for entry in book.subjects if entry.host_folder == host}
    taken |= {entry.agent.identity for entry in book.subjects if entry.agent.host == host}
    names = (address, *(f"{address}~{number}" for number in range(2, _DIRECTORIES_MAX)))
    return next(name for name in names if name not in taken)


def _fresh_ids(catalog: Catalog, book: Book, contested: legacy_identities.Contested) -> dict[Subject, str]:
    """Choose an id for each agent that lacks one.

    If an earlier migration was interrupted, the ids that it saved are reused.
    """
    used = {entry.agent.id for entry in book.subjects if entry.agent.id is not None}
    fresh: dict[Subject, str] = {}
    for legacy in sorted({entry.agent.legacy_identity for entry in book.subjects if entry.agent.id is None}):
        unmigrated = [
            entry
            for entry in book.subjects
            if entry.agent.id is None and entry.agent.legacy_identity == legacy
        ]
        live = [entry for entry in unmigrated if not entry.agent.retired]
        # An active agent keeps the name as its id. A retired one does only if no other agent has had it.
        keepers = live or ([] if legacy in used or legacy in contested else unmigrated)
        if len(keepers) > 1 or (live and legacy in used):
            places = ", ".join(entry.place for entry in unmigrated)
            raise AmbiguousAgent(
                f"cannot assign ids, because several agents are named {legacy!r} and would get the same id: "
                f"check the agent.json files in {places}"
            )
        keeper = next(iter(keepers), None)
        recorded = sorted(contested.get(legacy, frozenset()) - used)
        for subject in unmigrated:
            if subject == keeper:
                fresh[subject] = legacy
            else:
                fresh[subject] = recorded.pop() if recorded else naming.dashed(catalog.runtime.new_id(""))
    return fresh


def _save_agent(catalog: Catalog, subject: Subject, agent: Agent) -> Subject:
    fault = agent.fault()
    if fault is not None:
        raise InvalidRequest(fault)
    if agent != subject.agent:
        with catalog.directory(subject) as home:
            home.replace(address_book.DECLARATION, address_book.declaration(agent))
    return Subject(agent, subject.host_folder, subject.folder)
