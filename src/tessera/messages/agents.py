"""Load the `agent.json` files that describe the agents that can exchange mail."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

import msgspec

from tessera.core.text.text_decoding import decoded
from tessera.messages import ledger_documents, naming
from tessera.messages.directories import Directory
from tessera.messages.errors import LedgerDamaged

DECLARATION: Final = "agent.json"
AGENTS: Final = "agents"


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
    `foreign` has the address of each agent that only st2's `agent.kdl` declares, which Tessera does not read.
    """

    subjects: list[Subject] = field(default_factory=list)
    faults: list[str] = field(default_factory=list)
    foreign: list[str] = field(default_factory=list)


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
