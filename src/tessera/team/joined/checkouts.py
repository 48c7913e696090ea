"""Record in which checkout each agent works on a task, and describe it to agents that work elsewhere.

The checkout in which a result was made is an entry in the task's transcript, which every machine can read.
The checkouts of a task's sender and of unfinished attempts are in local files, because only agents on the
same machine can reach their edits.
"""

from __future__ import annotations

import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final, Literal

import msgspec

from tessera.api import untrusted
from tessera.api.briefing import UNREADABLE
from tessera.core.documents import lenient
from tessera.core.locations.repository_store import repository_of
from tessera.core.task_addresses import origin_of, sender_of
from tessera.library import Tessera
from tessera.models import TaskView
from tessera.team.joined.leases import lease_files
from tessera.team.joined.roster import Roster

LABEL: Final = "checkout"
FILES_MAX: Final = 10
GIT_SECONDS_MAX: Final = 3
_INTRODUCTION: Final = "These agents worked in another checkout, whose files and commits yours may lack."
# It must not write the user's index, or run a program that a nested repository's settings name.
_STATUS: Final = (
    *("git", "--no-optional-locks", "-c", "core.fsmonitor=false", "status"),
    *("--porcelain=v2", "--branch", "--no-renames", "--ignore-submodules=all", "-z"),
)
_FIELDS_BEFORE_PATH: Final = {"1": 8, "u": 10, "?": 1}  # by the type of a line of that output
Role = Literal["sent", "tried"]


class Checkout(msgspec.Struct, frozen=True, omit_defaults=True):
    """An agent's working tree at one moment. `uncommitted` is the start of a list of files."""

    agent: str
    machine: str
    directory: str
    branch: str = ""
    commit: str = ""
    uncommitted: list[str] = []


class Checkouts:
    """The checkouts as an agent in `directory` sees them. `files` is for records. The methods block."""

    def __init__(self, directory: str, machine: str, files: Path, roster: Roster) -> None:
        self._repository = repository_of(Path(directory))
        self._root = str(self._repository.root) if self._repository else directory
        self._machine = machine
        self._files = files
        self._roster = roster

    def own(self, name: str) -> Checkout | None:
        """Describe the agent's own checkout, or return None if it works outside a repository."""
        return self._repository and self._current(Checkout(name, self._machine, self._root))

    def note(self, task_id: str, name: str, role: Role) -> None:
        """Record that the agent has sent or claimed a task."""
        others = [checkout for checkout in self._noted(task_id, role) if checkout.directory != self._root]
        with suppress(OSError):
            lease_files.write_and_prune(
                self._file(task_id, role), [*others, Checkout(name, self._machine, self._root)]
            )

    def for_claim(self, store: Tessera, task: TaskView, earlier: list[str]) -> str:
        """Describe where a task's sender, its earlier attempts and the `earlier` tasks were, if elsewhere."""
        task_ids = [task.task_id, *filter(None, [task.requeued_from])]
        senders = [each for task_id in task_ids for each in self._noted(task_id, "sent")][-1:]
        checkouts = [
            ("sent this task", self._if_elsewhere(each)) for each in senders or self._remote_senders(task)
        ]
        checkouts += [each for task_id in task_ids for each in self._attempts(task_id)]
        checkouts += [(f"did {task_id}", each) for task_id in earlier for each in _authors(store, task_id)]
        return self._described(checkouts)

    def of_result(self, store: Tessera, task_id: str) -> str:
        """Describe where a finished task's author was when it submitted, if elsewhere."""
        return self._described([("did this task", each) for each in _authors(store, task_id)])

    def of_unfinished(self, task_id: str) -> str:
        """Describe where a task's attempts may have left edits, if elsewhere."""
        return self._described(self._attempts(task_id))

    def _described(self, checkouts: list[tuple[str, Checkout]]) -> str:
        here = self._machine, self._root
        entries = [
            self._entry(what, checkout)
            for what, checkout in checkouts
            if (checkout.machine, checkout.directory) != here
        ]
        return untrusted.block("checkouts", _INTRODUCTION, entries)

    def _entry(self, what: str, checkout: Checkout) -> untrusted.Entry:
        fields = msgspec.to_builtins(checkout) | {"machine": "another", "what": what}
        if checkout.machine == self._machine:
            del fields["machine"]
        return {name: untrusted.excerpt(value) for name, value in fields.items()}

    def _attempts(self, task_id: str) -> list[tuple[str, Checkout]]:
        return [
            ("tried this task", self._if_elsewhere(checkout)) for checkout in self._noted(task_id, "tried")
        ]

    def _noted(self, task_id: str, role: Role) -> list[Checkout]:
        return lenient.read(self._file(task_id, role), list[Checkout]) or []

    def _remote_senders(self, task: TaskView) -> list[Checkout]:
        sender = sender_of(task.labels)
        named = (agent for agent in self._roster.agents().known if agent.name == sender) if sender else ()
        return [
            Checkout(agent.name, agent.machine, agent.directory)
            for agent in named
            if agent.machine != self._machine
        ]

    def _if_elsewhere(self, checkout: Checkout) -> Checkout:
        """Add git's current status to the record of a checkout, unless it is the agent's own."""
        return checkout if checkout.directory == self._root else self._current(checkout)

    def _current(self, checkout: Checkout) -> Checkout:
        """Add git's status to a record, if it names a checkout of the agent's own repository."""
        other = repository_of(Path(checkout.directory)) if checkout.machine == self._machine else None
        if other and self._repository and other.state == self._repository.state:
            with suppress(OSError, subprocess.SubprocessError):
                return _with_status(checkout)
        return checkout

    def _file(self, task_id: str, role: Role) -> Path:
        return self._files / f"{origin_of(task_id)}.{role}"


def _authors(store: Tessera, task_id: str) -> list[Checkout]:
    """Return the checkout from which a task's last attempt has submitted, if it has recorded that."""
    with suppress(*UNREADABLE, msgspec.MsgspecError):
        notices = [
            entry
            for entry in store.transcript(task_id).entries
            if (entry.kind, entry.label) == ("notice", LABEL)
        ]
        if notices and notices[-1].attempt == store.task(task_id).attempts:
            return [msgspec.json.decode(notices[-1].text, type=Checkout)]
    return []


def _with_status(checkout: Checkout) -> Checkout:
    output = subprocess.run(  # noqa: S603 - a fixed command
        _STATUS,
        cwd=checkout.directory,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=GIT_SECONDS_MAX,
        check=True,
    ).stdout
    lines = output.decode(errors="replace").split("\0")
    headers = dict(line.split(" ", 2)[1:] for line in lines if line.startswith("# "))
    counts = ((line, _FIELDS_BEFORE_PATH.get(line[:1])) for line in lines)
    files = [line.split(" ", count)[-1] for line, count in counts if count]
    more = [f"and {len(files) - FILES_MAX:,} more"] if len(files) > FILES_MAX else []
    return msgspec.structs.replace(
        checkout,
        branch=headers["branch.head"],
        commit=headers["branch.oid"][:12],
        uncommitted=files[:FILES_MAX] + more,
    )
