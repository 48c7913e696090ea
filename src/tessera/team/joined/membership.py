"""Give each joined session one name: its worker name, wake endpoint and mail address.

A name such as `laptop.api-claude-1` is unique among the running sessions. A session gets the name that its
conversation had, or else that of its terminal, or else one that is free, with its mail.

Why: docs/decisions/messages.md#a-name-follows-its-conversation
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from itertools import chain, count
from typing import Final

from msgspec.structs import replace

from tessera.team.joined.sessions import identities
from tessera.wake.reporting.presence import Member, Presence, Process, Stake

NO_PROCESS: Final = Process(0, "")
_PART_CHARS_MAX: Final = 40  # a segment of a mail address has at most 63


def name_stem(host: str, repository: str, program: str) -> str:
    """Return the part of a name before its number."""
    return f"{_name_part(host.partition('.')[0], 'host')}.{_name_part(repository, 'repo')}-{program}-"


def assign_name(
    presence: Presence, member: Member, stem: str, earlier: Sequence[str] = (), avoided: Collection[str] = ()
) -> Member:
    """Name a member and save it. Any other name that it or its terminal had becomes free.

    Args:
        presence: The members of this machine.
        member: The session. Its present name and stake are ignored.
        stem: The start of the name.
        earlier: The ids that its conversation had before it moved to this process.
        avoided: Names that are in use on other machines.
    """
    with presence.lock():
        known = [each for each in presence.all(Member) if _has_stem(each.name, stem)]
        own = [each for each in known if _is_continued(presence, each, member, earlier)]
        taken = {each.name: each for each in known if each not in own and _is_in_use(presence, each)}
        resumed = _resumed(presence, [member.conversation, *earlier])
        cleared = [_carried_over(each, member) for each in own]
        nearby = [
            identities.Identity(each.name, Stake.NONE, False)
            for each in known
            if each.directory == member.directory
        ]
        unused = (identities.Identity(f"{stem}{number}", Stake.NONE, False) for number in count(1))
        chosen = next(
            each
            for each in chain(resumed, cleared, nearby, unused)
            if _has_stem(each.name, stem) and each.name not in avoided and _wins(each, taken.get(each.name))
        )
        is_mail_only = member.is_mail_only or any(each.is_mail_only for each in resumed + cleared)
        named = replace(member, name=chosen.name, stake=chosen.stake, is_mail_only=is_mail_only)
        for each in own:
            if each.name != named.name:
                presence.save(replace(each, terminal=None, process=NO_PROCESS))
        presence.save(named)
        identities.remember_identity(presence, named)
        return named


def is_same_session(one: Member, other: Member) -> bool:
    """Return True if two entries were written for the same thread of the same MCP server."""
    return (one.process, one.thread) == (other.process, other.thread)


def _resumed(presence: Presence, conversations: Sequence[str | None]) -> list[identities.Identity]:
    """Return the identity of the first of these conversations that has one, as a list."""
    for conversation in conversations:
        if identity := identities.recall_identity(presence, conversation):
            return [_established(identity)]
    return []


def _carried_over(before: Member, member: Member) -> identities.Identity:
    identity = identities._identity_of(before)
    return identity if before.conversation in ("", member.conversation) else _established(identity)


def _established(identity: identities.Identity) -> identities.Identity:
    return replace(identity, stake=max(identity.stake, Stake.KNOWN))


def _wins(identity: identities.Identity, holder: Member | None) -> bool:
    return holder is None or identity.stake > holder.stake


def _is_continued(presence: Presence, before: Member, member: Member, earlier: Sequence[str]) -> bool:
    """Return True if `member` takes the place of the entry `before`."""
    if is_same_session(before, member):
        return True
    if before.conversation in earlier:  # after the move, the old id may have been resumed separately
        return identities.recall_identity(presence, member.conversation) is None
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


def _has_stem(name: str, stem: str) -> bool:
    return name.startswith(stem) and name.removeprefix(stem).isdigit()


def _name_part(text: str, default: str) -> str:
    return re.sub(r"[^a-z0-9]+", "-", text.lower())[:_PART_CHARS_MAX].strip("-") or default
