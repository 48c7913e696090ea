"""Format the commands that `tessera up` suggests, so that they work when pasted into the same shell."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

LINES_MAX: Final = 10  # for one list in a summary


@dataclass(frozen=True)
class Advice:
    """Formats the `tessera` commands that are suggested to the user as next steps.

    `store_flags` are the flags with which the user selected the store. They are appended to each command.
    `own_ids` has the id of the user's task for each round or landing that a command could name.
    """

    store_flags: tuple[str, ...] = ()
    own_ids: Mapping[str, str] = field(default_factory=dict)

    def command(self, *args: str) -> str:
        """Return the command line for `tessera` with these arguments."""
        words = (self.own_ids.get(word, word) for word in args)
        return shlex.join(("tessera", *words, *self.store_flags))
