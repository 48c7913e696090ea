"""Format the commands that `tessera up` suggests, so that they work when pasted into the same shell."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from typing import Final

LINES_MAX: Final = 10  # for one list in a summary


@dataclass(frozen=True)
class Advice:
    """Formats the `tessera` commands that are suggested to the user as next steps.

    `store_flags` are the flags with which the user selected the store. They are appended to each command.
    """

    store_flags: tuple[str, ...] = ()

    def command(self, *args: str) -> str:
        """Return the command line for `tessera` with these arguments."""
        return shlex.join(("tessera", *args, *self.store_flags))
