"""What one lease of a task leaves for the next: where the work is, and what people have allowed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import Struct

from tessera.swarm.git.repository import Worktree
from tessera.swarm.runners.permissions import ALLOW, REFUSE, Request

if TYPE_CHECKING:
    from tessera.queue.models import Lease


class Finished(Struct, frozen=True):
    """Work that only has to be handed in."""

    answer: str
    commit: str


class Checkpoint(Struct):
    """A task's checkpoint."""

    program: str
    session: str  # empty if there is no conversation that can go on
    worktree: Worktree
    failures: int  # of the task so far: one more, and the next attempt begins anew
    parks: int  # of the task when the conversation last went on: later ones have answers that are new to it
    asked: Request | None = None  # what the park after that asks to be allowed
    decided: dict[str, str] = {}
    children: int = 0  # whose work the worktree has begun with
    account: str | None = None
    finished: Finished | None = None
    other_bases: list[str] = []  # that merged work began from, and the worktree's base lacks

    def take_answers(self, lease: Lease) -> list[str]:
        """What people have answered since, in words for the agent. What they have allowed is noted."""
        told = []
        for given in lease.inputs:
            if given.park <= self.parks:
                continue
            if self.asked is not None and given.park == self.parks + 1:
                self.decided[self.asked.key] = ALLOW if given.input == ALLOW else REFUSE
                verb = "allowed" if given.input == ALLOW else "refused"
                told.append(f"A person has {verb} what you asked for: {self.asked.what}")
            else:
                told.append(f"A person has answered: {msgspec.json.encode(given.input).decode()}")
        self.asked, self.parks = None, lease.parks
        return told


def read(saved: Any) -> Checkpoint | None:
    """What the holder before has saved; None if there was none, or it was no agent."""
    try:
        return msgspec.convert(saved, Checkpoint)
    except msgspec.ValidationError:
        return None
