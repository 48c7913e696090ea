"""Remember who each conversation was, for when it is resumed. Callers hold the lock of `Presence`."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.documents import lenient
from tessera.core.system.atomic_write import write_atomically
from tessera.wake.reporting.presence import Member, Presence, Stake

IDENTITIES_MAX: Final = 2_000  # beyond this, those that have been unused for longest are forgotten


class Identity(msgspec.Struct, frozen=True):
    """What follows a conversation from one process to the next."""

    name: str
    stake: Stake
    is_mail_only: bool


def _identity_of(member: Member) -> Identity:
    """Return a member's identity."""
    return Identity(member.name, member.stake, member.is_mail_only)


def recall_identity(presence: Presence, conversation: str | None) -> Identity | None:
    """Return the identity that a conversation had last, or None."""
    return lenient.read(_identity_path(presence, conversation), Identity) if conversation else None


def remember_identity(presence: Presence, member: Member) -> None:
    """Record a member's identity under its conversation, if that is known."""
    if not member.conversation:
        return
    path = _identity_path(presence, member.conversation)
    path.parent.mkdir(exist_ok=True)
    write_atomically(path, msgspec.json.encode(_identity_of(member)), sync=False)
    by_age = sorted(path.parent.iterdir(), key=lambda each: each.stat().st_mtime_ns)
    for oldest in by_age[:-IDENTITIES_MAX]:
        oldest.unlink()


def _identity_path(presence: Presence, conversation: str) -> Path:
    return presence.directory / "conversations" / hashlib.sha256(conversation.encode()).hexdigest()[:32]
