"""Work out which agent is meant by a name in a message that predates agent ids.

Such a message has only the agent's name (`<host>.<identity>`), and a new agent can reuse a retired agent's
name. In a version 1 message record, a reused name can therefore mean either agent.

A sender can still be identified, because each agent keeps its sent messages in its own directory. A recipient
with a reused name stays unknown.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final, Literal, TypeAlias

import msgspec

from tessera.messages import ledger_documents, naming
from tessera.messages.directories import Directory
from tessera.messages.errors import LedgerDamaged

CONTROL: Final = ".st2"  # The catalog's metadata directory.
COLLISIONS: Final = "legacy-id-collisions.json"
COLLISIONS_SCHEMA: Final = "st2.catalog-legacy-id-collisions.v1"
MIGRATION: Final = "agent-id-migration.json"

Contested: TypeAlias = dict[str, frozenset[str]]  # Legacy identity -> the ids assigned in its place.


class Collision(
    msgspec.Struct,
    frozen=True,
    forbid_unknown_fields=True,
    rename={"legacy_bus_identity": "legacyBusIdentity"},
):
    """An old `<host>.<identity>` name that several agents shared.

    `keeper` is the agent that kept the name as its id, and `reassigned` lists the new ids of the other
    agents.
    """

    legacy_bus_identity: str
    keeper: str
    reassigned: list[str]


class Collisions(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of `legacy-id-collisions.json`: names that were used by more than one agent."""

    schema: Literal["st2.catalog-legacy-id-collisions.v1"]
    entries: list[Collision]


class Reassigned(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="camel"):
    """An agent that got a generated id, because its name was already another agent's id."""

    legacy_bus_identity: str
    kept_by_agent_id: str
    kept_by_plane: str
    reassigned_agent_id: str
    reassigned_host: str
    reassigned_identity: str
    reassigned_plane: str


class Migration(
    msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename={"migrated_at_ms": "migratedAtMs"}
):
    """The contents of `agent-id-migration.json`, written when agents switched from names to ids.

    Most agents kept their name as their id. `reassigned` lists those that needed a new id, because their name
    was not unique.
    """

    schema: Literal["st2.agent-id-migration.v1"]
    migrated_at_ms: int
    reassigned: list[Reassigned]


@dataclass(frozen=True, slots=True)
class Party:
    """A message's sender or recipient.

    `id` is None if the party cannot be identified. That happens if the message predates agent ids and names
    an agent whose name was not unique.
    """

    kind: str
    value: str
    id: str | None

    @property
    def shown(self) -> str:
        """The name to display. If several agents have used the name, " (historical address)" may follow."""
        return self.value if self.id is not None else f"{self.value} (historical address)"


def attribute(value: str, kind: object, version: int, owner: str | None, contested: Contested) -> Party:
    """Work out which agent is meant by `value`, the sender or recipient in a message record.

    Normally the agent's id is `value` itself. But in a version 1 record, `value` may be one of the
    `contested` names, which several agents have used. The id is then taken from `owner`.

    For a sender, pass the id of the agent whose history holds the record as `owner`, if known. For a
    recipient, always pass None.
    """
    kind = kind if isinstance(kind, str) else "agent"
    if kind != "agent" or version != 1 or value not in contested:
        return Party(kind, value, value)
    return Party(kind, value if owner is None else owner, owner)


def read(root: Directory) -> Contested:
    """Return a mapping from each name that several agents once shared to the new ids assigned for it.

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
            f"cannot read the files that `tessera mail migrate-ids` keeps in {root.where(CONTROL)}: "
            f"{error.strerror}"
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
            raise LedgerDamaged(
                f"an id migration file in {root.where(CONTROL)} is damaged: it maps the agent name "
                f"{legacy!r} to the id {assigned!r}, and one of the two is malformed"
            )
        contested.setdefault(legacy, set()).add(assigned)
    return {legacy: frozenset(assigned) for legacy, assigned in contested.items()}


def encode(contested: Contested) -> bytes:
    """Encode the list of non-unique agent names as the contents of `legacy-id-collisions.json`.

    `contested` maps each name to the new ids of the agents that had to give it up.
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
        raise LedgerDamaged(f"{control.where(name)} is damaged: {error}") from error
