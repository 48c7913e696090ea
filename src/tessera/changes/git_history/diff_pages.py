"""Divide a diff of any size into pages of a bounded size, for the web UI and the terminal.

A page has a range of files, and the lines of the short ones. A long file is opened on request, one *part* at
a time. Sizes are in *units*: a line's characters, plus `LINE_UNITS` for the row that shows it.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from itertools import groupby
from operator import itemgetter
from typing import Final, NamedTuple

from tessera.changes.git_history.reader import Unreadable
from tessera.changes.git_history.whole_diffs import WholeDiff
from tessera.changes.reviews.diffs import File, Line
from tessera.core.errors import NotFound

PAGE_FILES_MAX: Final = 100
LISTED_FILES_MAX: Final = 5_000  # in a page's table of contents
LINE_UNITS: Final = 75
SHORT_UNITS_MAX: Final = 100_000  # about 800 lines
PAGE_UNITS_MAX: Final = 300_000  # of all short files on a page
PART_UNITS_MAX: Final = 500_000
MARGIN_UNITS: Final = 30_000  # on each side of a part; enough for a private key


class Place(NamedTuple):
    """What to show: a page of files, or else a part of the file with this index, on its page."""

    page: int = 1
    file: int | None = None
    part: int = 1


class ShownFile(NamedTuple):
    """A file on a page. `is_folded` means that it has lines, which are shown only on request."""

    number: int  # its index in the diff
    file: File
    lines: list[Line]
    is_folded: bool = False
    has_more: bool = False  # another part follows
    margins: tuple[Sequence[Line], Sequence[Line]] = ((), ())  # the lines around a part, for redacting it


@dataclass(frozen=True)
class DiffPage:
    """One page of a diff."""

    whole: WholeDiff
    place: Place
    files: list[ShownFile]

    @property
    def page_count(self) -> int:
        """The number of pages that the diff has."""
        return _page_count(self.whole)

    @property
    def listed(self) -> range:
        """The indexes of the files in the page's table of contents."""
        first = (self.place.page - 1) * PAGE_FILES_MAX // LISTED_FILES_MAX * LISTED_FILES_MAX
        return range(len(self.whole.diff.files))[first : first + LISTED_FILES_MAX]

    @property
    def is_partial(self) -> bool:
        """True if the diff has lines that can be shown, but are not on this page."""
        is_left_out = any(shown.is_folded or shown.has_more for shown in self.files)
        return is_left_out or self.page_count > 1 or self.place.part > 1

    @property
    def is_requested(self) -> bool:
        """True if the user has asked for a file, or for a later page."""
        return self.place != Place()


def page_of(whole: WholeDiff, place: Place) -> DiffPage:
    """Load a page. Raise `NotFound` if the diff has no such place, and `Unreadable` if git fails."""
    files = whole.diff.files
    if place.file is not None:
        if place.file >= len(files):
            raise NotFound("this change has no such file: choose one from its list")
        place = place._replace(page=place.file // PAGE_FILES_MAX + 1)
    if not 1 <= place.page <= _page_count(whole):
        raise NotFound("this change has no such page: choose a file from its list")
    indexes = range(len(files))[(place.page - 1) * PAGE_FILES_MAX :][:PAGE_FILES_MAX]
    short = _short_files(whole, indexes)
    shown = [
        _part(whole, index, place.part)
        if index == place.file
        else ShownFile(
            index, files[index], short.get(index, []), whole.has_lines(files[index]) and index not in short
        )
        for index in indexes
    ]
    return DiffPage(whole, place, shown)


def _page_count(whole: WholeDiff) -> int:
    return len(range(0, len(whole.diff.files), PAGE_FILES_MAX)) or 1


def _short_files(whole: WholeDiff, indexes: range) -> dict[int, list[Line]]:
    """Return the lines of the short files, as far as the page has room."""
    files = whole.diff.files
    lines_max = SHORT_UNITS_MAX // LINE_UNITS
    candidates = [index for index in indexes if files[index].added + files[index].removed <= lines_max]
    short = {}
    room = PAGE_UNITS_MAX
    with suppress(Unreadable), closing(whole.lines(candidates)) as lines:  # opening a file reports the error
        for index, of_file in groupby(lines, itemgetter(0)):
            kept = []
            units = 0
            for _, line in of_file:
                units += _units(line)
                if units > min(SHORT_UNITS_MAX, room):
                    break
                kept.append(line)
            else:
                short[index] = kept
                room -= units
    return short


def _part(whole: WholeDiff, index: int, part: int) -> ShownFile:
    file = whole.diff.files[index]
    before: list[Line] = []
    kept: list[Line] = []
    after: list[Line] = []
    units = -(part - 1) * PART_UNITS_MAX  # from the start of the part
    with closing(whole.lines([index])) as lines:
        for _, line in lines:
            if units >= PART_UNITS_MAX + MARGIN_UNITS:
                break
            if units >= -MARGIN_UNITS:
                (before if units < 0 else kept if units < PART_UNITS_MAX else after).append(line)
            units += _units(line)
    if not kept and part != 1:
        raise NotFound("this file has no such part: open it from the list of files")
    return ShownFile(index, file, kept, has_more=bool(after), margins=(before, after))


def _units(line: Line) -> int:
    return len(line.text) + LINE_UNITS
