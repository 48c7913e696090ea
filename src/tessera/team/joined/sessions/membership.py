"""Keep a session's entry among this machine's members up to date.

Others also write it: a resumed conversation may take back its name, and the user may turn off its tasks.
"""

from __future__ import annotations

import threading
from collections.abc import Collection, Sequence
from contextlib import suppress

from msgspec.structs import replace

from tessera.team.joined import membership
from tessera.team.joined.sessions import identities
from tessera.wake.reporting.presence import Member, Presence


class Membership:
    """One session's entry. It is safe to use from several threads.

    Attributes:
        member: What the session last reported.
        has_name: False until it takes a name, and after another session has taken that over.
    """

    def __init__(self, presence: Presence, unnamed: Member, stem: str) -> None:
        self._presence = presence
        self._stem = stem
        self._lock = threading.Lock()
        self.member = unnamed
        self.has_name = False

    def take_name(self, earlier: Sequence[str], avoided: Collection[str], **changes: object) -> None:
        """Change fields of the entry, and name it as `names.take` does."""
        with self._lock:
            # The stored setting is newer, unless the entry has been overwritten.
            is_mail_only = self.member.is_mail_only and not self.has_name
            changed = replace(self.member, is_mail_only=is_mail_only, **changes)
            self.member = membership.assign_name(self._presence, changed, self._stem, earlier, avoided)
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
                is_own = stored is None or membership.is_same_session(stored, before)
                if stored is not None:
                    self._read(stored, is_own=is_own)
                if is_own:
                    presence.save(self.member)
                if is_own and self.member.stake != before.stake:
                    identities.remember_identity(presence, self.member)

    def _read(self, stored: Member, *, is_own: bool) -> None:
        # A session with two Tessera servers has one entry, which the later server writes.
        is_twin = (stored.terminal, stored.thread) == (self.member.terminal, self.member.thread)
        is_shared = is_twin and stored.terminal is not None and self._presence.is_running(stored.process)
        self.has_name = is_own or is_shared
        if self.has_name:
            self.member = replace(self.member, is_mail_only=stored.is_mail_only)
