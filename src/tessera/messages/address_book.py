"""Look up agents and open their mailboxes. The "catalog" is the directory that holds all mail."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from pathlib import Path
from typing import Final

from tessera.core.errors import NotFound
from tessera.core.runtime import Runtime
from tessera.messages import addresses, agents, file_lock, legacy_identities
from tessera.messages.directories import Directory, make_path
from tessera.messages.errors import LedgerDamaged

RESOURCES: Final = "resources"
INBOX: Final = "inbox"
ARCHIVE: Final = "archive"
SENT: Final = "sent"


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
                "`tessera message agents add HOST.ADDRESS`"
            )
        return self._root

    def make(self) -> Directory:
        """Return the root directory of all mail, creating it with owner-only permissions if needed."""
        make_path(self.path, 0o700)
        if self._root is None:
            self._root = Directory.open(self.path, self.runtime.token)
        return self._root

    def book(self) -> agents.Book:
        """Return a consistent snapshot of all agents, even while one is being moved or retired."""
        root = self.root
        try:
            with file_lock.shared_lock(root, self.runtime) as held:
                book = agents.read_book(root)
            if not held and root.has(file_lock.LOCK_FILE):  # A writer created the lock during the read.
                with file_lock.shared_lock(root, self.runtime):
                    book = agents.read_book(root)
        except OSError as error:
            raise LedgerDamaged(f"the mail catalog {self.path} cannot be read: {error.strerror}") from error
        return book

    def find(self, wanted: str) -> agents.Subject:
        """Return the agent with the given address or `AgentId`. Raises `NotFound` or `AmbiguousAgent`."""
        return addresses.resolve(self.book(), wanted, self.path)

    def contested(self) -> legacy_identities.Contested:
        """Return the old agent names that were not unique, each with the ids generated to replace it.

        Such names date from before agents had unique ids.
        """
        return legacy_identities.read(self.root)

    def directory(self, subject: agents.Subject, temps: Callable[[], str] | None = None) -> Directory:
        """Open an agent's directory without following symlinks. Raises `OSError`."""
        with self.root.sub(agents.AGENTS) as all_hosts, all_hosts.sub(subject.host_folder) as host:
            return host.sub(subject.folder, temps)

    def temps_of(self, subject: agents.Subject) -> Callable[[], str]:
        """Return a function that generates unique suffixes for an agent's temporary files.

        Each suffix starts with a tag that identifies the agent, so that the agent can find and remove its own
        leftover files.
        """
        owner = owner_tag(subject)
        return lambda: f"{owner}-{self.runtime.token()}"


def owner_tag(subject: agents.Subject) -> str:
    """Return the 16 hex digits that identify an agent in the names of its temporary files."""
    return hashlib.sha256(subject.place.encode()).hexdigest()[:16]
