"""Give each joined session one name: its worker name, wake endpoint and mail address.

A name such as `laptop.api-claude-1` is unique among the running sessions. A new session takes over a name
that is free, with its mail, so a restart keeps the name.
"""

from __future__ import annotations

import re
from itertools import count
from typing import Final

from msgspec.structs import replace

from tessera.wake.reporting.presence import Member, Presence

_PART_CHARS_MAX: Final = 40  # a segment of a mail address has at most 63


def stem(host: str, repository: str, program: str) -> str:
    """Return the part of a name before its number."""
    return f"{_part(host.partition('.')[0], 'host')}.{_part(repository, 'repo')}-{program}-"


def take(presence: Presence, unnamed: Member, stem: str) -> Member:
    """Name a member, and save it. A name that it already has is kept, unless another process has taken it."""
    with presence.lock():
        known = [each for each in presence.all(Member) if re.fullmatch(rf"{re.escape(stem)}\d+", each.name)]
        # Codex starts another MCP server when a terminal's conversation is cleared.
        same = [each for each in known if unnamed.terminal is not None and each.terminal == unnamed.terminal]
        own = [each for each in known if (each.name, each.process) == (unnamed.name, unnamed.process)]
        taken = {each.name for each in known if _is_in_use(presence, each)}
        nearby = [each for each in known if each.name not in taken and each.directory == unnamed.directory]
        unused = next(name for number in count(1) if (name := f"{stem}{number}") not in taken)
        member = replace(unnamed, name=next((each.name for each in own + same + nearby), unused))
        presence.save(member)
        return member


def update(presence: Presence, before: Member, after: Member) -> bool:
    """Save a member's new state. Return False if another process has taken over its name."""
    with presence.lock():
        stored = next((each for each in presence.all(Member) if each.name == before.name), before)
        if stored != before:
            return False
        presence.save(after)
        return True


def _is_in_use(presence: Presence, member: Member) -> bool:
    return presence.is_running(member.terminal or member.process)


def _part(text: str, default: str) -> str:
    return re.sub(r"[^a-z0-9]+", "-", text.lower())[:_PART_CHARS_MAX].strip("-") or default
