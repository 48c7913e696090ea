"""Work out which agent an old name refers to in a version 1 message record.

Before ids existed, an agent was known by the name `<host>.<identity>`, its legacy identity. Migration made
that name the agent's id. If a retired and an active agent shared the name, the active agent kept it and the
retired agent got a new id.

In a version 1 record, a shared name can therefore mean either agent. Sometimes the record's location settles
it: in an agent's own sent ledger, the sender must be that agent. Otherwise the agent is unknown.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final, Literal, TypeAlias

import msgspec
from msgspec import Struct

from tessera.messages import ledger_documents, naming
from tessera.messages.directories import Directory
from tessera.messages.errors import LedgerDamaged

CONTROL: Final = ".st2"  # The catalog's metadata directory.
COLLISIONS: Final = "legacy-id-collisions.json"
COLLISIONS_SCHEMA: Final = "st2.catalog-legacy-id-collisions.v1"
MIGRATION: Final = "agent-id-migration.json"

Contested: TypeAlias = dict[str, frozenset[str]]  # Legacy identity -> the ids assigned in its place.


class Collision(
    Struct, frozen=True, forbid_unknown_fields=True, rename={"legacy_bus_identity": "legacyBusIdentity"}
):
    """An old `<host>.<identity>` name that several agents shared.

    `keeper` is the agent that kept the name as its id, and `reassigned` lists the new ids of the other
    agents.
    """

    legacy_bus_identity: str
    keeper: str
    reassigned: list[str]


class Collisions(Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of `legacy-id-collisions.json`: old names that several agents once shared."""

    schema: Literal["st2.catalog-legacy-id-collisions.v1"]
    entries: list[Collision]


class Reassigned(Struct, frozen=True, forbid_unknown_fields=True, rename="camel"):
    """An agent that got a new id, because another agent kept their shared `<host>.<identity>` name."""

    legacy_bus_identity: str
    kept_by_agent_id: str
    kept_by_plane: str
    reassigned_agent_id: str
    reassigned_host: str
    reassigned_identity: str
    reassigned_plane: str


class Migration(Struct, frozen=True, forbid_unknown_fields=True, rename={"migrated_at_ms": "migratedAtMs"}):
    """The contents of `agent-id-migration.json`: agents that got a new id in place of a shared name."""

    schema: Literal["st2.agent-id-migration.v1"]
    migrated_at_ms: int
    reassigned: list[Reassigned]


@dataclass(frozen=True, slots=True)
class Party:
    """A message's sender or recipient.

    `id` is the id to reply to, or None if the agent cannot be determined.
    """

    kind: str
    value: str
    id: str | None

    @property
    def shown(self) -> str:
        """The name to display. It is labelled `(historical address)` if the agent cannot be determined."""
        return self.value if self.id is not None else f"{self.value} (historical address)"


def attribute(value: str, kind: object, version: int, owner: str | None, contested: Contested) -> Party:
    """Work out which agent is meant by `value`, the sender or recipient in a message record.

    In a version 1 record, `value` may be an old name that several agents shared (see `contested`). The result
    is then the agent with the id `owner`, or an unknown agent if `owner` is None. Pass `owner` when the agent
    is already known, as for the sender of a record in an agent's own sent-message ledger.
    """
    kind = kind if isinstance(kind, str) else "agent"
    if kind != "agent" or version != 1 or value not in contested:
        return Party(kind, value, value)
    return Party(kind, value if owner is None else owner, owner)


def read(root: Directory) -> Contested:
    """Return the names that several agents once shared, each with the new ids assigned in its place.

    The ids are read from `legacy-id-collisions.json` and `agent-id-migration.json`. A missing file counts as
    empty. An unreadable or invalid file raises `LedgerDamaged`.
    """
    try:
        control = root.sub_or_none(CONTROL)
        if control is None:
            return {}
        with control:
            collisions = _parsed(control, COLLISIONS, Collisions)
            migration = _parsed(control, MIGRATION, Migration)
    except OSError as error:
        raise LedgerDamaged(
            f"cannot read the agent id collision metadata in {root.where(CONTROL)}: {error.strerror}"
        ) from error
    pairs = [
        *(
            (entry.legacy_bus_identity, assigned)
            for entry in getattr(collisions, "entries", ())
            for assigned in entry.reassigned
        ),
        *(
            (entry.legacy_bus_identity, entry.reassigned_agent_id)
            for entry in getattr(migration, "reassigned", ())
        ),
    ]
    contested: dict[str, set[str]] = {}
    for legacy, assigned in pairs:
        if not (naming.is_id(legacy) and naming.is_id(assigned)):
            raise LedgerDamaged(f"collision metadata contains an invalid id: {legacy!r}, {assigned!r}")
        contested.setdefault(legacy, set()).add(assigned)
    return {legacy: frozenset(assigned) for legacy, assigned in contested.items()}


def encode(contested: Contested) -> bytes:
    """Encode `contested` as the contents of `legacy-id-collisions.json`.

    `contested` maps each old name that several agents shared to the new ids assigned in its place.
    """
    entries = [Collision(legacy, legacy, sorted(assigned)) for legacy, assigned in sorted(contested.items())]
    return msgspec.json.encode(Collisions(COLLISIONS_SCHEMA, entries))


def _parsed(control: Directory, name: str, kind: type[Any]) -> Any:
    raw = control.read_or_none(name)
    if raw is None:
        return None
    try:
        return msgspec.convert(ledger_documents.strict_object(raw), kind)
    except (ValueError, RecursionError) as error:
        raise LedgerDamaged(f"reading {control.where(name)}: {error}") from error
