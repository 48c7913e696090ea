"""A joined session's entry among this machine's members: its name, its state, and whether it takes tasks.

A name such as `laptop.api-claude-1` is the session's worker name, wake endpoint and mail address. It is
unique among the running sessions. A session gets the name that its conversation had, or else that of its
terminal, or else one that is free, with its mail. If two want the same name, the one with the higher `Stake`
wins: a session that has used its name goes before one that has not.

Other processes also write the entry: a resumed conversation may take back its name, and `tessera wake detach`
turns off the session's tasks.

Why: docs/decisions/messages.md#a-name-follows-its-conversation
"""

from __future__ import annotations

import hashlib
import re
import threading
from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import chain, count
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from tessera.core.documents import lenient
from tessera.core.system.disk_writes import write_atomically
from tessera.wake import paths, states
from tessera.wake.client import Client, find_endpoint
from tessera.wake.errors import NotFound
from tessera.wake.presence import Member, Presence, Process, Stake
from tessera.wake.protocol import PROTOCOL

NO_PROCESS: Final = Process(0, "")
_PART_CHARS_MAX: Final = 40  # a segment of a mail address has at most 63
IDENTITIES_MAX: Final = 2_000  # beyond this, those that have been unused for longest are forgotten


class Identity(msgspec.Struct, frozen=True):
    """What follows a conversation from one process to the next."""

    name: str
    stake: Stake
    is_mail_only: bool


class Membership:
    """One session's entry. It is safe to use from several threads.

    Attributes:
        member: What the session last reported.
        has_name: False until it takes a name, and after another session has taken that over.
    """

    def __init__(self, presence: Presence, unnamed: Member, prefix: str) -> None:
        self._presence = presence
        self._prefix = prefix
        self._lock = threading.Lock()
        self.member = unnamed
        self.has_name = False

    def take_name(self, earlier: Sequence[str], avoided: Collection[str], **changes: object) -> None:
        """Change fields of the entry, and name it as `_assign_name` does."""
        with self._lock:
            # The stored setting is newer, unless the entry has been overwritten.
            is_mail_only = self.member.is_mail_only and not self.has_name
            changed = replace(self.member, is_mail_only=is_mail_only, **changes)
            self.member = _assign_name(self._presence, changed, self._prefix, earlier, avoided)
            self.has_name = True

    def report(self, **changes: object) -> None:
        """Change fields of the entry, and read what others have changed."""
        presence = self._presence
        with self._lock, suppress(OSError):  # a full disk must not stop the wakes
            before = self.member
            self.member = replace(before, **changes)
            if presence.member(before.name) == self.member:
                return
            with presence.lock():
                stored = presence.member(before.name)
                is_own = stored is None or _is_same_session(stored, before)
                if stored is not None:
                    self._read(stored, is_own=is_own)
                if is_own:
                    presence.save(self.member)
                if is_own and self.member.stake != before.stake:
                    _remember_identity(presence, self.member)

    def _read(self, stored: Member, *, is_own: bool) -> None:
        # A session with two Tessera servers has one entry, which the later server writes.
        is_twin = (stored.terminal, stored.thread) == (self.member.terminal, self.member.thread)
        is_shared = is_twin and stored.terminal is not None and self._presence.is_running(stored.process)
        self.has_name = is_own or is_shared
        if self.has_name:
            self.member = replace(self.member, is_mail_only=stored.is_mail_only)


def detach(client: Client, name: str, reason: str | None) -> dict[str, Any]:
    """Unregister an endpoint. If it has joined a queue, its terminal's next conversation gets only mail."""
    endpoint = find_endpoint(client, name)
    response = client.call("detach", endpoint_id=endpoint["endpoint_id"] if endpoint else name, reason=reason)
    _set_mail_only(name, endpoint, is_mail_only=True)
    return response


def switch_tasks(client: Client, name: str, *, is_on: bool) -> dict[str, Any]:
    """Turn a joined session's tasks on or off. Raise `NotFound` unless it can be woken."""
    endpoint = find_endpoint(client, name)
    if not _set_mail_only(name, endpoint, is_mail_only=not is_on):
        raise NotFound(f"no running agent has joined a queue as {name}: see `tessera status`")
    if endpoint is None:
        raise NotFound(f"the setting is saved, but {name} cannot be woken: start a new conversation in it")
    client.call("sessions")  # makes the service read the new setting now
    state = states.LIVE if is_on else states.DETACHED
    return {"ok": True, "protocol": PROTOCOL, "op": "detach", "state": state, "pending": endpoint["pending"]}


def name_prefix(host: str, repository: str, program: str) -> str:
    """Return the part of a name before its number."""
    return f"{_name_part(host.partition('.')[0], 'host')}.{_name_part(repository, 'repo')}-{program}-"


def _assign_name(
    presence: Presence,
    member: Member,
    prefix: str,
    earlier: Sequence[str] = (),
    avoided: Collection[str] = (),
) -> Member:
    """Name a member and save it. Any other name that it or its terminal had becomes free.

    Args:
        presence: The members of this machine.
        member: The session. Its present name and stake are ignored.
        prefix: The start of the name.
        earlier: The ids that its conversation had before it moved to this process.
        avoided: Names that are in use on other machines.
    """
    with presence.lock():
        known = [each for each in presence.all(Member) if _has_prefix(each.name, prefix)]
        replaced = [each for each in known if _is_continued(presence, each, member, earlier)]
        taken = {each.name: each for each in known if each not in replaced and _is_in_use(presence, each)}
        resumed = _resumed(presence, [member.conversation, *earlier])
        carried_over = [_carried_over(each, member) for each in replaced]
        nearby = [
            Identity(each.name, Stake.NONE, False) for each in known if each.directory == member.directory
        ]
        unused = (Identity(f"{prefix}{number}", Stake.NONE, False) for number in count(1))
        # In order of preference: its conversation's name, its terminal's, one of its directory, a new one.
        chosen = next(
            each
            for each in chain(resumed, carried_over, nearby, unused)
            if _has_prefix(each.name, prefix)
            and each.name not in avoided
            and _wins(each, taken.get(each.name))
        )
        is_mail_only = member.is_mail_only or any(each.is_mail_only for each in resumed + carried_over)
        named = replace(member, name=chosen.name, stake=chosen.stake, is_mail_only=is_mail_only)
        for each in replaced:
            if each.name != named.name:
                presence.save(replace(each, terminal=None, process=NO_PROCESS))
        presence.save(named)
        _remember_identity(presence, named)
        return named


def _is_same_session(one: Member, other: Member) -> bool:
    """Return True if two entries were written for the same thread of the same MCP server."""
    return (one.process, one.thread) == (other.process, other.thread)


def _resumed(presence: Presence, conversations: Sequence[str | None]) -> list[Identity]:
    """Return the identity of the first of these conversations that has one, as a list."""
    for conversation in conversations:
        if identity := _recall_identity(presence, conversation):
            return [_established(identity)]
    return []


def _carried_over(before: Member, member: Member) -> Identity:
    """Return the identity that `member` inherits from the entry `before`, which it replaces."""
    identity = _identity_of(before)
    return identity if before.conversation in ("", member.conversation) else _established(identity)


def _established(identity: Identity) -> Identity:
    return replace(identity, stake=max(identity.stake, Stake.KNOWN))


def _wins(identity: Identity, holder: Member | None) -> bool:
    return holder is None or identity.stake > holder.stake


def _is_continued(presence: Presence, before: Member, member: Member, earlier: Sequence[str]) -> bool:
    """Return True if `member` takes the place of the entry `before`."""
    if _is_same_session(before, member):
        return True
    if before.conversation in earlier:  # after the move, the old id may have been resumed separately
        return _recall_identity(presence, member.conversation) is None
    is_same_conversation = bool(member.conversation) and before.conversation == member.conversation
    if member.terminal is not None and before.terminal == member.terminal:
        # Codex may start another MCP server when a terminal's conversation is cleared.
        return is_same_conversation or not _has_siblings(member)
    return is_same_conversation and not presence.is_running(before.process)


def _is_in_use(presence: Presence, member: Member) -> bool:
    """Return True while a session runs, or its terminal keeps the name for the next conversation."""
    terminal = None if _has_siblings(member) else member.terminal
    return presence.is_running(terminal or member.process)


def _has_siblings(member: Member) -> bool:
    return member.registration is not None and member.registration.has_siblings


def _has_prefix(name: str, prefix: str) -> bool:
    return name.startswith(prefix) and name.removeprefix(prefix).isdigit()


def _name_part(text: str, default: str) -> str:
    return re.sub(r"[^a-z0-9]+", "-", text.lower())[:_PART_CHARS_MAX].strip("-") or default


def _identity_of(member: Member) -> Identity:
    """Return a member's identity."""
    return Identity(member.name, member.stake, member.is_mail_only)


def _recall_identity(presence: Presence, conversation: str | None) -> Identity | None:
    """Return the identity that a conversation had last, or None. The caller holds the lock of `presence`."""
    return lenient.read(_identity_path(presence, conversation), Identity) if conversation else None


def _remember_identity(presence: Presence, member: Member) -> None:
    """Record a member's identity under its conversation, if known. The caller holds `presence.lock`."""
    if not member.conversation:
        return
    path = _identity_path(presence, member.conversation)
    path.parent.mkdir(exist_ok=True)
    write_atomically(path, msgspec.json.encode(_identity_of(member)), sync=False)
    by_age = sorted(path.parent.iterdir(), key=lambda file: file.stat().st_mtime_ns)
    for oldest in by_age[:-IDENTITIES_MAX]:
        oldest.unlink()


def _identity_path(presence: Presence, conversation: str) -> Path:
    return presence.directory / "conversations" / hashlib.sha256(conversation.encode()).hexdigest()[:32]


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
            _remember_identity(presence, changed)
    return True


def _find_member(presence: Presence, name: str, endpoint: dict[str, Any] | None) -> Member | None:
    members = presence.running(Member)
    matches = [member for member in members if member.name == name]
    if endpoint is not None and endpoint["kind"] == states.FOUND_KIND:
        matches += [member for member in members if member.endpoint_id == endpoint["endpoint_id"]]
    return matches[0] if matches else None
