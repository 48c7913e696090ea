"""Format the commands that `tessera up` suggests, so that they work when pasted into the same shell."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from tessera.core.text.safe_text import shortened

LINES_MAX: Final = 10  # for one list in a summary
REASON_CHARS: Final = 300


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


def abridged(error: str) -> str:
    """Return `error` on a single line. If it is long, keep only its start and its end."""
    line = shortened(error, sys.maxsize)
    return line if len(line) <= 2 * REASON_CHARS else f"{line[:REASON_CHARS]} … {line[-REASON_CHARS:]}"
