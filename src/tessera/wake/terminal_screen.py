"""The screen of an application in a terminal of ours, kept by the terminal emulator of asciinema."""

from __future__ import annotations

import codecs
import re
from typing import Final

import avt

from tessera.wake.endpoints.screen_judge import Cell, Screen

_PASTES: Final = re.compile(r"\x1b\[\?(?:\d+;)*2004(?:;\d+)*([hl])")
_BEGUN: Final = re.compile(r"\x1b(?:\[[?;\d]*)?$")  # a sequence whose rest is still to come
_NARROWEST: Final = 2  # the emulator fails on wide characters in a single column
_EMPTY: Final = Cell(" ")


class Display:
    """What an application has written, as its user sees it."""

    def __init__(self, columns: int = 80, rows: int = 24) -> None:
        self.bracketed = False  # whether the application asks for bracketed pastes
        self._size = max(columns, _NARROWEST), max(rows, 1)
        self._terminal = avt.Vt(*self._size, 0)
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._begun = ""
        self._screen: Screen | None = None

    def resize(self, columns: int, rows: int) -> None:
        """The window has this size from now on."""
        size = max(columns, _NARROWEST), max(rows, 1)
        if size != self._size:
            self._size, self._screen = size, None
            self._terminal.resize(*size)

    def feed(self, data: bytes) -> None:
        """The application has written something."""
        text = self._decoder.decode(data)
        for turned in _PASTES.findall(self._begun + text):
            self.bracketed = turned == "h"
        begun = _BEGUN.search(text)
        self._begun = begun[0] if begun else ""
        self._terminal.feed_str(text)
        self._screen = None

    def screen(self) -> Screen:
        """The screen now."""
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
