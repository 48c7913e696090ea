"""Keep a mirror node's failures in the store, because each command that claims is a new process."""

from __future__ import annotations

from typing import TypeVar

import msgspec

from tessera.access.grants import Caller
from tessera.core.rows import Text
from tessera.core.runtime import Runtime
from tessera.storage.operations import Operation, ReadStep, VerbStep
from tessera.storage.port import Transaction

State = TypeVar("State", bound=msgspec.Struct)


def load_state(name: str, kind: type[State]) -> Operation[State | None]:
    """Return the state that was last saved under `name`, or None."""
    row: Text | None = yield ReadStep(_read_state, f"mirror {name}")
    return None if row is None else msgspec.json.decode(row.value, type=kind)


def save_state(name: str, state: msgspec.Struct) -> Operation[None]:
    """Replace the state that is saved under `name`."""
    yield VerbStep(_write_state, (f"mirror {name}", msgspec.json.encode(state).decode()))


def _read_state(tx: Transaction, runtime: Runtime, caller: Caller, name: str) -> Text | None:
    return tx.one("mirror_state", name=name)


def _write_state(tx: Transaction, runtime: Runtime, caller: Caller, entry: tuple[str, str]) -> None:
    name, value = entry
    tx.write("set_meta", name=name, value=value)
