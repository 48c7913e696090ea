"""Format the commands that `tessera up` suggests, so that they work when pasted into the same shell."""

from __future__ import annotations

import shlex
import sys
from dataclasses import dataclass
from typing import Final

from tessera.core.text.safe_text import shortened

LINES_MAX: Final = 10  # for one list in a summary
REASON_CHARS: Final = 300


@dataclass(frozen=True)
class Advice:
    """Formats the `tessera` commands that are suggested to the user as next steps.

    `store_flags` are the flags with which the user selected the store. They are appended to each command.
    """

    store_flags: tuple[str, ...] = ()

    def command(self, *args: str) -> str:
        """Return the command line for `tessera` with these arguments."""
        return shlex.join(("tessera", *args, *self.store_flags))


def abridged(error: str) -> str:
    """Return `error` on a single line. If it is long, keep only its start and its end."""
    line = shortened(error, sys.maxsize)
    return line if len(line) <= 2 * REASON_CHARS else f"{line[:REASON_CHARS]} … {line[-REASON_CHARS:]}"
