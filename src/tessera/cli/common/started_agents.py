"""Explain why a repository's started agents make no progress.

Started agents are those that Tessera runs itself, under a background process called the supervisor. A stall
is a reason why they make no progress.

Every command imports this module, so it imports the rest only in a repository with a team.
"""

from __future__ import annotations

import threading
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tessera.core import key_files
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.locations import checkout_update, repository_store
from tessera.core.locations.repository_store import Repository

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.monitoring.attention import Finding
    from tessera.team.started.stalls import Situation

POLL_SECONDS: Final = 1


def stalls(url: str, store: Tessera) -> list[Finding]:
    """Return why the started agents that use a store make no progress."""
    repository = repository_store.using(url) or _interrupted_repository()
    return _situation(repository).findings(store) if repository else []


def _interrupted_repository() -> Repository | None:
    """Return this process's repository if an update of its checkout has begun, whichever store it uses."""
    with suppress(OSError):
        repository = repository_store.repository_of(Path.cwd())
        return repository if repository and checkout_update.read(repository.state) else None
    return None


def _situation(repository: Repository) -> Situation:
    from tessera.team.started.records import Records
    from tessera.team.started.stalls import Situation

    return Situation(Records(repository))


class Watch(ExitStack):
    """A context manager that explains an unavailable store, and withdraws outdated advice meanwhile."""

    def __init__(self, url: str) -> None:
        """Watch the store at `url`."""
        super().__init__()
        self._url = url
        self._repository = repository_store.using(url)
        self._lock = threading.RLock()
        self._opened: Tessera | None = None

    def __enter__(self) -> Watch:
        self.callback(lambda: self._opened.close() if self._opened else None)
        if self._repository:
            stop = threading.Event()
            thread = threading.Thread(target=self._follow, args=[stop], name="tessera-team", daemon=True)
            thread.start()
            self.push(self._explain)
            self.callback(thread.join)
            self.callback(stop.set)
        return self

    def stalls(self) -> list[Finding]:
        """Return why the started agents make no progress. A store that is unavailable gives no reasons."""
        repository = self._repository or _interrupted_repository()
        with suppress(TesseraError, OSError):
            return _situation(repository).findings(self._store()) if repository else []
        return []

    def _store(self) -> Tessera:
        """Open the store as the supervisor does, because the command's own key may not see the team."""
        from tessera.core.locations.store_urls import is_service
        from tessera.opening import existing, open_for_command
        from tessera.team.started.records import Records

        with self._lock:
            if self._opened is None and is_service(self._url):
                consent = self._repository and Records(self._repository).consent()
                key = key_files.read(consent.key_file) if consent and consent.key_file else None
                self._opened = open_for_command(self._url, key=key)
            elif self._opened is None:
                existing(self._url)
                self._opened = open_for_command(self._url)
            return self._opened

    def _follow(self, stop: threading.Event) -> None:
        """Poll in the background, for commands that run for a long time."""
        while not stop.wait(POLL_SECONDS):
            if self._repository and checkout_update.read(self._repository.state):
                self.stalls()  # withdraws outdated advice before a page shows it

    def _explain(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        """Add the likely cause to an `Unavailable` error."""
        if isinstance(error, Unavailable) and self._repository:
            raise _situation(self._repository).explain(error) from None
