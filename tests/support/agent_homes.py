"""Joined agents that consist only of their entries, rosters and mailboxes, on several machines."""

from types import SimpleNamespace

from msgspec.structs import replace

from tessera.core.runtime import real_runtime
from tessera.team.joined.roster import Roster
from tessera.wake.presence import Member, Presence, Process, store_id, this_process


class Home:
    """One machine's state directory. Its agents run for as long as the test does."""

    def __init__(self, directory, url, store, runtime=None):
        self.presence = Presence(directory)
        self._host = SimpleNamespace(
            presence=self.presence, store_id=store_id(url), runtime=runtime or real_runtime()
        )
        self._store = store

    def roster(self):
        return Roster(self._host, lambda: self._store)

    def join(self, name, **fields):
        """Add an idle agent such as `pc.api-codex-1` to the queue `q`, and report it to the store."""
        process = this_process()
        member = Member(name, self._host.store_id, ["q"], name.split("-")[-2], "/api", process, process)
        member = replace(member, **{"activity": "idle", **fields})
        self.presence.save(member)
        self.roster().publish(member)
        return member

    def kill(self, member):
        self.presence.save(replace(member, terminal=Process(0, "")))
