"""The hosts that a repository's sandboxes can reach on the default network.

They are detected once and kept in the state directory, which no sandbox can write. Otherwise an agent could
open the network by adding a URL to a lock file. After that, only the user's answers add hosts.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.documents import lenient
from tessera.core.system.atomic_write import write_atomically
from tessera.core.system.file_lock import locked
from tessera.repository import config
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import Checkout
from tessera.repository.processes import environment
from tessera.repository.sandbox import download_hosts

FILE: Final = "hosts.json"


class Hosts(msgspec.Struct, frozen=True):
    """Allow list entries that were detected or that the user has allowed, and those that they refused."""

    allowed: tuple[str, ...] = ()
    refused: tuple[str, ...] = ()


def read(state: Path) -> Hosts:
    """Return the hosts that are stored in a state directory."""
    return lenient.read(state / FILE, Hosts) or Hosts()


def for_settings(settings: config.Sandbox, state: Path) -> tuple[str, ...]:
    """Return the entries that every command can reach, unless the network is open."""
    stored = read(state).allowed if settings.network == "packages" else ()
    return (*stored, *settings.listed_hosts)


def preview(checkout: Checkout, workspace: config.Workspace) -> tuple[str, ...]:
    """Return the hosts that are stored for a checkout, or else those that `remember` would store."""
    state = state_directory.find(checkout)
    if state and (state / FILE).exists():
        return read(state).allowed
    return tuple(download_hosts.detect(checkout, environment.extended(os.environ, workspace.env)))


def remember(checkout: Checkout, workspace: config.Workspace, state: Path) -> None:
    """Detect a checkout's download hosts and store them in its state directory, unless that was done."""
    if not (state / FILE).exists():
        _add(state, preview(checkout, workspace), ())


def decide(state: Path, entries: Iterable[str], *, is_allowed: bool) -> None:
    """Store the user's answer about `entries`."""
    _add(state, entries if is_allowed else (), () if is_allowed else entries)


def _add(state: Path, allowed: Iterable[str], refused: Iterable[str]) -> None:
    with locked(state / "hosts.lock"):
        old = read(state)
        new = Hosts(tuple(sorted({*old.allowed, *allowed})), tuple(sorted({*old.refused, *refused})))
        write_atomically(state / FILE, msgspec.json.format(msgspec.json.encode(new)))
