"""Screen tracking for an application in a pseudo-terminal, using asciinema's terminal emulator."""

from __future__ import annotations

import codecs
import re
from typing import TYPE_CHECKING, Final

from tessera.core.system.install_hints import HOW_TO_GET_PYAVT
from tessera.wake.errors import MissingCapability
from tessera.wake.terminals.input_box import Cell, Screen

if TYPE_CHECKING:
    import avt

_PASTES: Final = re.compile(r"\x1b\[\?(?:\d+;)*2004(?:;\d+)*([hl])")
_PARTIAL_ESCAPE: Final = re.compile(r"\x1b(?:\[[?;\d]*)?$")  # An incomplete escape sequence.
_NARROWEST: Final = 2  # The emulator fails on wide characters in a single column.
_EMPTY: Final = Cell(" ")


class Display:
    """An emulated terminal display that shows an application's output as its user sees it."""

    def __init__(self, columns: int = 80, rows: int = 24) -> None:
        """Create an empty display. Raise `MissingCapability` if the emulator is not installed."""
        try:
            import avt
        except ImportError:
            raise MissingCapability(
                "`tessera wake run` needs the terminal emulator pyavt, which is installed automatically only "
                f"up to Python 3.14. Install Tessera on Python 3.14, or {HOW_TO_GET_PYAVT} "
                "(this may need Rust)."
            ) from None
        self.bracketed = False  # The application has enabled bracketed paste.
        self._size = max(columns, _NARROWEST), max(rows, 1)
        self._terminal = avt.Vt(*self._size, 0)
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._partial = ""
        self._screen: Screen | None = None

    def resize(self, columns: int, rows: int) -> None:
        """Set the window size."""
        size = max(columns, _NARROWEST), max(rows, 1)
        if size != self._size:
            self._size = size
            self._screen = None
            self._terminal.resize(*size)

    def feed(self, data: bytes) -> None:
        """Process output from the application."""
        text = self._decoder.decode(data)
        for setting in _PASTES.findall(self._partial + text):
            self.bracketed = setting == "h"
        partial = _PARTIAL_ESCAPE.search(text)
        self._partial = partial[0] if partial else ""
        self._terminal.feed_str(text)
        self._screen = None

    def screen(self) -> Screen:
        """Return the current screen."""
        if self._screen is None:
            cursor = self._terminal.cursor
            self._screen = Screen(
                rows=tuple(tuple(map(_cell, line.cells)) for line in self._terminal.view()),
                cursor=(cursor.col, cursor.row) if cursor.visible else None,
                width=self._size[0],
            )
        return self._screen


def _cell(cell: avt.Cell) -> Cell:
    if cell.is_default():
        return _EMPTY
    pen = cell.pen
    return Cell(cell.char if cell.width else "", pen.faint, pen.inverse)
