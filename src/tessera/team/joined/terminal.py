"""The size of a joined session's terminal, which limits how much text a dialog for the user can show.

A *joined* session is an agent in the user's terminal. The dialog is a *form* that its program shows for
Tessera's MCP server.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Final, NamedTuple

import psutil

from tessera.core.system.processes import PROCESS_ERRORS

DEFAULT_SIZE: Final = (80, 24)
MARGIN_COLUMNS: Final = 6
FORM_ROWS: Final = 14  # for the form's heading, choices and keys


class Terminal(NamedTuple):
    """A terminal's size, and the `form_lines_max` of the program that runs in it."""

    columns: int
    rows: int
    form_lines_max: int

    @property
    def message_width(self) -> int:
        """The characters in a line of a form's message. Claude Code cuts longer lines."""
        return self.columns - MARGIN_COLUMNS

    @property
    def message_lines(self) -> int:
        """The lines of a form's message that are certain to be shown."""
        return min(self.form_lines_max, self.rows - FORM_ROWS)


def terminal_size(pid: int) -> tuple[int, int]:
    """Return the columns and rows of a process's terminal, or `DEFAULT_SIZE` if they cannot be read."""
    with suppress(*PROCESS_ERRORS):
        descriptor = os.open(psutil.Process(pid).terminal() or "", os.O_RDONLY | os.O_NOCTTY | os.O_NONBLOCK)
        try:
            size = os.get_terminal_size(descriptor)
            return size.columns, size.lines
        finally:
            os.close(descriptor)
    return DEFAULT_SIZE
