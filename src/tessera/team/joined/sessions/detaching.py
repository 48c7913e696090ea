"""`tessera wake detach`, which also turns off the tasks of a joined session."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from tessera.team.joined.sessions import identities
from tessera.wake import addressing, paths, states
from tessera.wake.client import Client
from tessera.wake.errors import NotFound
from tessera.wake.protocol import PROTOCOL
from tessera.wake.reporting.presence import Member, Presence


def detach(client: Client, name: str, reason: str | None) -> dict[str, Any]:
    """Unregister an endpoint. If it has joined a queue, its terminal's next conversation gets only mail."""
    endpoint = addressing.find(client, name)
    response = client.call("detach", endpoint_id=endpoint["endpoint_id"] if endpoint else name, reason=reason)
    _set_mail_only(name, endpoint, is_mail_only=True)
    return response


def switch_tasks(client: Client, name: str, *, is_on: bool) -> dict[str, Any]:
    """Turn a joined session's tasks on or off. Raise `NotFound` unless it can be woken."""
    endpoint = addressing.find(client, name)
    if not _set_mail_only(name, endpoint, is_mail_only=not is_on):
        raise NotFound(f"no running agent has joined a queue as {name}: see `tessera status`")
    if endpoint is None:
        raise NotFound(f"the setting is saved, but {name} cannot be woken: start a new conversation in it")
    client.call("sessions")  # makes the service read the new setting now
    state = states.LIVE if is_on else states.DETACHED
    return {"ok": True, "protocol": PROTOCOL, "op": "detach", "state": state, "pending": endpoint["pending"]}


def _set_mail_only(name: str, endpoint: dict[str, Any] | None, *, is_mail_only: bool) -> bool:
    """Change the setting of the joined session with this name or endpoint. Return False if there is none."""
    presence = Presence(paths.state_directory())
    if _find_member(presence, name, endpoint) is None:  # locking would create the directory
        return False
    with presence.lock():
        if member := _find_member(presence, name, endpoint):
            activity = "detached" if is_mail_only else "unknown"
            changed = replace(member, is_mail_only=is_mail_only, activity=activity)
            presence.save(changed)
            identities.remember_identity(presence, changed)
    return True


def _find_member(presence: Presence, name: str, endpoint: dict[str, Any] | None) -> Member | None:
    members = presence.running(Member)
    found = [each for each in members if each.name == name]
    if endpoint is not None and endpoint["kind"] == states.FOUND_KIND:
        found += [each for each in members if each.endpoint_id == endpoint["endpoint_id"]]
    return found[0] if found else None
