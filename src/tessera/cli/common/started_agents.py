"""Restart a repository's agents after a command makes a decision that they wait for, and explain stalls.

Started agents are those that Tessera runs itself, under a background process called the supervisor. A
decision is, for example, the answer to an agent's question. A stall is a reason why they make no progress.

Every command imports this module, so it imports the rest only in a repository with a team.
"""

from __future__ import annotations

import os
import threading
from contextlib import ExitStack, suppress
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from tessera.core import key_files
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.locations import checkout_update, repository_store, store_paths
from tessera.core.locations.repository_store import Repository
from tessera.core.runtime import real_runtime

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.monitoring.attention import Finding
    from tessera.team.started.launching import Restarts
    from tessera.team.started.stalls import Situation

POLL_SECONDS: Final = 1
REMOTE_POLL_SECONDS: Final = 5  # each request may be billed


def stalls(url: str, store: Tessera) -> list[Finding]:
    """Return why the started agents that use a store make no progress."""
    repository = _repository_of(url) or _interrupted_repository()
    return _situation(repository).findings(store) if repository else []


def _repository_of(url: str) -> Repository | None:
    """Return the repository that uses a store, and that contains it or this process."""
    with suppress(TesseraError, OSError):
        location = _normalized(url)
        for directory in [Path.cwd(), *([Path(location).parent] if store_paths.is_file(url) else [])]:
            repository = repository_store.repository_of(directory)
            recorded = repository_store.recorded(repository) if repository else None
            if recorded and _normalized(recorded) == location:
                return repository
    return None


def _interrupted_repository() -> Repository | None:
    """Return this process's repository if an update of its checkout has begun, whichever store it uses."""
    with suppress(OSError):
        repository = repository_store.repository_of(Path.cwd())
        return repository if repository and checkout_update.read(repository.state) else None
    return None


def _normalized(url: str) -> str:
    return store_paths.path_of(url) if store_paths.is_file(url) else url.rstrip("/")


def _situation(repository: Repository) -> Situation:
    from tessera.team.started.records import Records
    from tessera.team.started.stalls import Situation

    return Situation(Records(repository))


class Watch(ExitStack):
    """A context manager that restarts the supervisor for the decisions that are made during its block."""

    def __init__(self, url: str, *, serves_agent: bool = False) -> None:
        """Watch the store at `url`.

        An agent's own commands start nothing, because they may run in its sandbox. Its MCP server runs
        outside, and sets `serves_agent`.
        """
        super().__init__()
        self._url = url
        self._serves_agent = serves_agent
        self._repository = _repository_of(url)
        self._runtime = real_runtime()
        self._since_us = self._runtime.elapsed_us()
        self._lock = threading.RLock()
        self._opened: Tessera | None = None

    def __enter__(self) -> Watch:
        self.callback(lambda: self._opened.close() if self._opened else None)
        if self._repository:
            stop = threading.Event()
            thread = threading.Thread(target=self._follow, args=[stop], name="tessera-team", daemon=True)
            thread.start()
            self.push(self._conclude)
            self.callback(thread.join)
            self.callback(stop.set)
        return self

    def stalls(self) -> list[Finding]:
        """Return why the started agents make no progress. A store that is unavailable gives no reasons."""
        self._poll()  # the page that follows a decision must not report the supervisor as missing
        repository = self._repository or _interrupted_repository()
        with suppress(TesseraError, OSError):
            return _situation(repository).findings(self._store()) if repository else []
        return []

    @cached_property
    def _restarts(self) -> Restarts | None:
        from tessera.agent_programs import marker_in
        from tessera.core.locations.git_layout import is_agents_process
        from tessera.team.started.launching import Restarts
        from tessera.team.started.records import Records

        is_barred = is_agents_process() or (marker_in(os.environ) and not self._serves_agent)
        if is_barred or self._repository is None:
            return None
        return Restarts(Records(self._repository), lambda: os.environ, self._runtime, self._since_us)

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
        while not stop.wait(POLL_SECONDS if store_paths.is_file(self._url) else REMOTE_POLL_SECONDS):
            self._poll()
            if self._repository and checkout_update.read(self._repository.state):
                self.stalls()  # withdraws outdated advice before a page shows it

    def _conclude(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        """Poll once more when the block ends, or add the likely cause to an `Unavailable` error."""
        if isinstance(error, Unavailable) and self._repository:
            raise _situation(self._repository).explain(error) from None
        if problem := self._poll():
            click.echo(f"warning: no agent continues the work. {problem}", err=True)

    def _poll(self) -> str:
        """Restart the supervisor if a decision calls for it. Return the problem that prevents this, or ""."""
        has_team = self._repository and (self._repository.state / repository_store.TEAM_CONSENT).exists()
        with self._lock, suppress(TesseraError, OSError):  # the command itself is not affected
            return self._restarts.poll(self._store) if has_team and self._restarts else ""
        return ""
