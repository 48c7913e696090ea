"""The tests that already fail on each target branch, and those that the user has agreed to do without."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from tessera.core.documents import lenient
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked

_FILE: Final = "known-failures.json"  # in the state directory


class KnownFailures(Struct, frozen=True):
    """What is known about a repository's failing tests."""

    failing: dict[str, tuple[str, ...]] = {}  # by target branch, at its last check
    agreed: frozenset[str] = frozenset()  # tests, and the steps of the check that they keep from running


def read_known_failures(state: Path) -> KnownFailures:
    """Return what is stored in the state directory `state`."""
    return lenient.read(state / _FILE, KnownFailures) or KnownFailures()


def known_failing_tests(state: Path, target: str) -> tuple[str, ...]:
    """Return the tests that failed when the branch `target` was last checked."""
    return read_known_failures(state).failing.get(target, ())


def record_failures(state: Path, target: str, names: Sequence[str]) -> None:
    """Store the tests that fail on `target`."""
    with locked(state / f"{_FILE}.lock"):
        known = read_known_failures(state)
        if known.failing.get(target, ()) != tuple(names):
            _write(state, KnownFailures(known.failing | {target: tuple(names)}, known.agreed))


def accept_failures(state: Path, names: Iterable[str]) -> None:
    """Store that changes may land while these tests fail on their target branch too."""
    with locked(state / f"{_FILE}.lock"):
        known = read_known_failures(state)
        _write(state, KnownFailures(known.failing, known.agreed.union(names)))


def _write(state: Path, known: KnownFailures) -> None:
    write_atomically(state / _FILE, msgspec.json.encode(known))
