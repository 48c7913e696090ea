"""Remember on disk which trees have passed the check, so that `tessera up` can skip its preflight.

Nothing lands because of this record: installed tools and ignored files may have changed since.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from typing import Final

import msgspec

from tessera.core.system.atomic_write import atomic_write
from tessera.swarm.workspace.workspaces import Workspaces

TREES_KEPT_MAX: Final = 20
_FILE: Final = "preflight.passed"  # in the state directory


def contains(workspaces: Workspaces, commit: str) -> bool:
    """Return True if the files of `commit` passed their last check with the current settings."""
    return _digest(workspaces, commit) in _read(workspaces)


def record(workspaces: Workspaces, commit: str, *, has_passed: bool) -> None:
    """Save the result of a check."""
    digest = _digest(workspaces, commit)
    digests = [each for each in _read(workspaces) if each != digest]
    if has_passed:
        digests.append(digest)
    with suppress(OSError), atomic_write(workspaces.repository.clone.state / _FILE, sync=False) as file:
        file.write(b"\n".join(digests[-TREES_KEPT_MAX:]))


def _digest(workspaces: Workspaces, commit: str) -> bytes:
    landing = workspaces.repository.landing
    tree = workspaces.repository.clone.git.tree(commit)
    inputs = (tree, workspaces.settings, workspaces.sandbox_settings, landing.check, landing.timeout_seconds)
    return hashlib.sha256(msgspec.json.encode(inputs)).hexdigest().encode()


def _read(workspaces: Workspaces) -> list[bytes]:
    with suppress(OSError):
        return (workspaces.repository.clone.state / _FILE).read_bytes().split()
    return []
