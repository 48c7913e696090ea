"""Find the agents that can exchange mail, by address or by id, and open their directories.

All mail is kept under one directory, the `Catalog`. Each agent has a subdirectory there, with an `agent.json`
file that declares its id and address. A `Subject` is an agent together with that subdirectory, and a
`Book` is a snapshot of all subjects.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.errors import NotFound
from tessera.core.runtime import Runtime
from tessera.core.text.text_decoding import decoded
from tessera.messages import file_lock, ledger_documents, legacy_identities, naming
from tessera.messages.directories import Directory, make_path
from tessera.messages.errors import AmbiguousAgent, LedgerDamaged

DECLARATION: Final = "agent.json"
AGENTS: Final = "agents"
_CANDIDATES_SHOWN_MAX: Final = 10
RESOURCES: Final = "resources"
INBOX: Final = "inbox"
ARCHIVE: Final = "archive"
SENT: Final = "sent"


class Agent(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """An agent's id, address and status, as stored in `agent.json`.

    An agent created before ids were introduced has no id, and is known as `<host>.<identity>`.
    """

    id: str | None = None
    host: str
    identity: str
    address: str | None = None
    name: str | None = None
    retired: bool = False

    @property
    def legacy_identity(self) -> str:
        """The `<host>.<identity>` name that identified the agent before ids were introduced."""
        return f"{self.host}.{self.identity}" if self.host else self.identity

    @property
    def known_id(self) -> str:
        """The agent's id. For an agent that predates ids, this is the name `<host>.<identity>`."""
        return self.id or self.legacy_identity

    @property
    def local_address(self) -> str:
        """The agent's address without the host."""
        return self.address or self.identity

    @property
    def bus_address(self) -> str | None:
        """The agent's address including its host, such as `dev3.builder`, or None if it is retired."""
        return None if self.retired else f"{self.host}.{self.local_address}"

    @property
    def shown(self) -> str:
        """The name to display: the full address, or the id if the agent is retired."""
        return self.bus_address or self.known_id

    def fault(self) -> str | None:
        """Return a description of the first invalid field, or None if all are valid."""
        if self.id is not None and not naming.is_id(self.id):
            return "id: must be 1 to 255 printable ASCII characters without spaces, slashes or '..'"
        if not naming.is_address(self.host):
            return "host: must be dot-separated words of a-z, 0-9 and -"
        if not naming.is_component(self.identity):
            return "identity: must be a single path component"
        if self.address is not None and not naming.is_address(self.address):
            return "address: must be dot-separated words of a-z, 0-9 and -"
        if self.name is not None and naming.breaks_line(self.name):
            return "name: control characters and line breaks are not allowed"
        return None


@dataclass(frozen=True, slots=True)
class Subject:
    """A mailbox owner: an agent, and its directory `agents/<host_folder>/<folder>`."""

    agent: Agent
    host_folder: str
    folder: str

    @property
    def place(self) -> str:
        """The path of the agent's directory, relative to the mail system's root directory."""
        return f"{AGENTS}/{self.host_folder}/{self.folder}"


@dataclass(slots=True)
class Book:
    """An address book: a snapshot of all agents that can exchange mail.

    `subjects` lists the agents. `faults` has an error message for each agent that could not be loaded.
    `foreign` has the address of each agent that is declared only in `agent.kdl`, a file of st2 (another
    implementation of this mail format) that Tessera does not read.
    """

    subjects: list[Subject] = field(default_factory=list)
    faults: list[str] = field(default_factory=list)
    foreign: list[str] = field(default_factory=list)


class AgentId(str):
    """A string that selects an agent by id instead of by address.

    `Mail` treats a plain `str` as an address and an `AgentId` as an id. It never guesses from the content.

    Example:
        mail.ls(AgentId("0199b8f4-8d3a-7c21-9a44-6f85b7320ea1"))
    """

    __slots__ = ()


class Catalog:
    """A handle on the mail catalog, the root directory that holds every agent's mailboxes.

    Creating the handle neither requires nor creates the directory.
    """

    def __init__(self, path: str | Path, runtime: Runtime) -> None:
        self.path = str(path)
        self.runtime = runtime
        try:
            self._root: Directory | None = Directory.open(self.path, runtime.token)
        except FileNotFoundError:
            self._root = None
        except OSError as error:
            raise LedgerDamaged(f"the mail catalog {self.path} cannot be opened: {error.strerror}") from error

    def close(self) -> None:
        """Close the catalog directory."""
        if self._root is not None:
            self._root.__exit__()
            self._root = None

    @property
    def root(self) -> Directory:
        """The root directory of all mail. Raises `NotFound` if it does not exist."""
        if self._root is None:
            raise NotFound(
                f"no catalog (mail directory) at {self.path}: to create it, add the first agent with "
                "`tessera mail agents add HOST.ADDRESS`"
            )
        return self._root

    def make(self) -> Directory:
        """Return the root directory of all mail, creating it with owner-only permissions if needed."""
        make_path(self.path, 0o700)
        if self._root is None:
            self._root = Directory.open(self.path, self.runtime.token)
        return self._root

    def book(self) -> Book:
        """Return a consistent snapshot of all agents, even while one is being moved or retired."""
        root = self.root
        try:
            with file_lock.shared(root, self.runtime) as held:
                book = read_book(root)
            if not held and root.has(file_lock.NAME):  # A writer created the lock during the read.
                with file_lock.shared(root, self.runtime):
                    book = read_book(root)
        except OSError as error:
            raise LedgerDamaged(f"the mail catalog {self.path} cannot be read: {error.strerror}") from error
        return book

    def find(self, wanted: str) -> Subject:
        """Return the agent with the given address or `AgentId`. Raises `NotFound` or `AmbiguousAgent`."""
        return resolve(self.book(), wanted, self.path)

    def contested(self) -> legacy_identities.Contested:
        """Return the old agent names that were not unique, each with the ids generated to replace it.

        Such names date from before agents had unique ids.
        """
        return legacy_identities.read(self.root)

    def directory(self, subject: Subject, temps: Callable[[], str] | None = None) -> Directory:
        """Open an agent's directory without following symlinks. Raises `OSError`."""
        with self.root.sub(AGENTS) as all_hosts, all_hosts.sub(subject.host_folder) as host:
            return host.sub(subject.folder, temps)

    def temps_of(self, subject: Subject) -> Callable[[], str]:
        """Return a function that generates unique suffixes for an agent's temporary files.

        Each suffix starts with a tag that identifies the agent, so that the agent can find and remove its own
        leftover files.
        """
        owner = owner_tag(subject)
        return lambda: f"{owner}-{self.runtime.token()}"


def owner_tag(subject: Subject) -> str:
    """Return the 16 hex digits that identify an agent in the names of its temporary files."""
    return hashlib.sha256(subject.place.encode()).hexdigest()[:16]


def parse_agent(raw: bytes, where: str) -> Agent:
    """Parse an `agent.json` file. Raises `LedgerDamaged` if it is invalid."""
    try:
        agent = msgspec.convert(ledger_documents.strict_object(decoded(raw).encode()), Agent)
    except (ValueError, RecursionError) as error:
        raise LedgerDamaged(f"reading {where}: {error}") from error
    fault = agent.fault()
    if fault is not None:
        raise LedgerDamaged(f"reading {where}: {fault}")
    return agent


def declaration(agent: Agent) -> bytes:
    """Encode an agent as `agent.json`, indented for readability."""
    return msgspec.json.format(msgspec.json.encode(agent), indent=2) + b"\n"


def read_book(root: Directory) -> Book:
    """Read the `agent.json` file of every agent under `root`, and return the address book.

    An unreadable or invalid file is skipped, and its error is added to `Book.faults`.
    """
    book = Book()
    for host_folder, folder, opened in _agent_directories(root, book):
        with opened:
            where = opened.where(DECLARATION)
            try:
                raw = opened.read_or_none(DECLARATION)
                if raw is not None:
                    book.subjects.append(Subject(parse_agent(raw, where), host_folder, folder))
                elif opened.has("agent.kdl"):
                    book.foreign.append(f"{host_folder}.{folder}")
            except OSError as error:
                book.faults.append(f"reading {where}: {error.strerror}")
            except LedgerDamaged as error:
                book.faults.append(error.detail)
    return book


def _agent_directories(root: Directory, book: Book) -> Iterator[tuple[str, str, Directory]]:
    """Open and yield each `agents/<host>/<name>` directory under `root`, skipping symlinks."""
    agents = root.sub_or_none(AGENTS)
    if agents is None:
        return
    with agents:
        for host_folder in filter(naming.is_component, agents.names()):
            try:
                host = agents.sub(host_folder)
            except NotADirectoryError:
                continue
            except OSError as error:
                book.faults.append(f"opening {agents.where(host_folder)}: {error.strerror}")
                continue
            with host:
                for folder in filter(naming.is_component, host.names()):
                    try:
                        yield host_folder, folder, host.sub(folder)
                    except NotADirectoryError:
                        continue
                    except OSError as error:
                        book.faults.append(f"opening {host.where(folder)}: {error.strerror}")


def resolve(book: Book, wanted: str, catalog: str) -> Subject:
    """Return the agent with the given `AgentId` or address.

    Raises `NotFound` if no agent matches and `AmbiguousAgent` if several do.
    """
    if isinstance(wanted, AgentId):
        matches = [subject for subject in book.subjects if subject.agent.known_id == wanted]
    else:
        matches = _by_address(book.subjects, wanted)
    if not matches:
        detail = f"no agent {wanted!r} found in catalog {catalog}"
        if book.faults:
            detail += f"; {len(book.faults)} agent file(s) cannot be read, including: {book.faults[0]}"
        raise NotFound(detail)
    if len(matches) > 1:
        candidates = ", ".join(
            f"{subject.agent.known_id} ({subject.place})" for subject in matches[:_CANDIDATES_SHOWN_MAX]
        )
        raise AmbiguousAgent(f"{wanted!r} matches {len(matches)} agents: {candidates}")
    return matches[0]


def _by_address(subjects: Iterable[Subject], wanted: str) -> list[Subject]:
    """Return the agents that have this address.

    Retired agents are returned only if no active agent matches.
    """
    # Hosts and addresses can both contain dots, so any dot may separate the two.
    host_address_pairs = {(wanted[:dot], wanted[dot + 1 :]) for dot, char in enumerate(wanted) if char == "."}
    matches = [subject for subject in subjects if _has_address(subject, wanted, host_address_pairs)]
    return [subject for subject in matches if not subject.agent.retired] or matches


def _has_address(subject: Subject, wanted: str, host_address_pairs: set[tuple[str, str]]) -> bool:
    agent = subject.agent
    return agent.local_address == wanted or (agent.host, agent.local_address) in host_address_pairs
