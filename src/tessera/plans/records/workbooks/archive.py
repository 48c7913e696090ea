"""Read the XML parts of a workbook's archive, one element at a time and within limits.

A small archive can expand to millions of elements, so each limit is checked while a part is being parsed.

Why not openpyxl's reader: docs/decisions/libraries.md#workbooks
"""

from __future__ import annotations

import posixpath
import zipfile
from collections.abc import Iterator
from typing import BinaryIO, Final, NamedTuple, NoReturn
from xml.etree.ElementTree import Element, TreeBuilder
from xml.parsers import expat

EXPANDED_BYTES_MAX: Final = 200 << 20
EXPANSION_MAX: Final = 250  # times the compressed size, for a part of more than `_SMALL_PART_BYTES`
ELEMENT_BYTES_MAX: Final = 16 << 20  # of a row, a shared text or the list of styles
ELEMENT_PARTS_MAX: Final = 250_000  # elements inside it. Excel allows 16,384 cells and 65,490 styles
_SMALL_PART_BYTES: Final = 2 << 20
_PIECE_BYTES: Final = 64 << 10
_TAG_BYTES_MAX: Final = 1 << 20
_LEVELS_MAX: Final = 100
_NAMES_MAX: Final = 10_000  # different names of elements and attributes, which the parser keeps
_NAMESPACES: Final = (
    "http://schemas.openxmlformats.org/spreadsheetml/2006/main",
    "http://purl.oclc.org/ooxml/spreadsheetml/main",  # Excel's type "Strict Open XML"
    "http://schemas.openxmlformats.org/package/2006/relationships",
)


class TooLarge(ValueError):
    """A workbook exceeds a limit."""

    def __init__(self, problem: str, advice: str = "delete what is not needed, or save the sheet as CSV"):
        super().__init__(f"{problem}: {advice}")


class Link(NamedTuple):
    """A reference from one part to another. Its `kind` is a word such as `worksheet` or `styles`."""

    kind: str
    part: str


class Archive:
    """The parts of a workbook's file."""

    def __init__(self, file: BinaryIO) -> None:
        """Raise `TooLarge` for a huge workbook. `zipfile` never reads more than a part's declared size."""
        self._zip = zipfile.ZipFile(file)
        parts = self._zip.infolist()
        self._parts = {part.filename.lower(): part for part in parts}  # their names match in any letter case
        size = sum(part.file_size for part in parts)
        if size > EXPANDED_BYTES_MAX or any(map(_expands_too_much, parts)):
            raise TooLarge(
                f"the workbook expands to {size >> 20:,} MiB. The limit is {EXPANDED_BYTES_MAX >> 20} MiB, "
                f"and {EXPANSION_MAX} times the file's size"
            )

    def has(self, part: str) -> bool:
        """Return True if the archive has a part."""
        return part.lower() in self._parts

    def links(self, part: str) -> dict[str, Link]:
        """Return the references of a part by their ids. Those of the part "" lead to the workbook."""
        directory, name = posixpath.split(part)
        links = {}
        for listed in self.elements(posixpath.join(directory, "_rels", f"{name}.rels"), "Relationships"):
            for link in listed:
                path = posixpath.normpath(posixpath.join("/", directory, link.get("Target", "")))
                links[link.get("Id", "")] = Link(posixpath.basename(link.get("Type", "")), path.lstrip("/"))
        return links

    def elements(self, part: str, *tags: str) -> Iterator[Element]:
        """Yield the elements of a part that have one of `tags`. A spreadsheet's tags lose their namespace."""
        if not self.has(part):
            raise ValueError(f"its part {part!r} is missing")
        parser = _Parser(part, tags)
        with self._zip.open(self._parts[part.lower()]) as stream:
            while piece := stream.read(_PIECE_BYTES):
                yield from parser.feed(piece)
        yield from parser.feed(b"")


def _expands_too_much(part: zipfile.ZipInfo) -> bool:
    return part.file_size > max(_SMALL_PART_BYTES, EXPANSION_MAX * part.compress_size)


class _ShortTags(dict[str, str]):
    """Maps a name such as `NAMESPACE row` to `row`. Names from other namespaces stay as they are."""

    def __missing__(self, name: str) -> str:
        namespace, _, tag = name.rpartition(" ")
        self[name] = tag if namespace in _NAMESPACES else name
        return self[name]


class _Parser:
    """Builds the wanted elements of an XML document, and keeps nothing else."""

    def __init__(self, part: str, wanted: tuple[str, ...]) -> None:
        self._part = part
        self._wanted = wanted
        self._tags = _ShortTags()
        self._level = 0
        self._bytes = 0
        self._finished: list[Element] = []
        self._builder: TreeBuilder | None = None  # of the wanted element that is open
        self._open_level = 0
        self._open_offset = 0
        self._open_parts = 0
        self._names: dict[str, str] = {}
        self._expat = expat.ParserCreate(namespace_separator=" ", intern=self._names)
        self._expat.buffer_text = True
        self._expat.StartElementHandler = self._start
        self._expat.EndElementHandler = self._end
        self._expat.StartDoctypeDeclHandler = self._refuse_entities
        self._expat.StartNamespaceDeclHandler = lambda *_: None  # adds the prefix to `_names`

    def feed(self, piece: bytes) -> list[Element]:
        """Parse the next bytes, which are empty at the end, and return the elements that they complete."""
        self._expat.Parse(piece, not piece)
        self._bytes += len(piece)
        self._check_limits()
        finished = self._finished
        self._finished = []
        return finished

    def _check_limits(self) -> None:
        has_long_tag = self._bytes - self._expat.CurrentByteIndex > _TAG_BYTES_MAX
        if has_long_tag or self._level > _LEVELS_MAX or len(self._names) > _NAMES_MAX:
            raise ValueError(f"its part {self._part!r} is not a spreadsheet's XML")
        if self._builder is None:
            return
        if self._open_parts > ELEMENT_PARTS_MAX or self._bytes - self._open_offset > ELEMENT_BYTES_MAX:
            raise TooLarge(
                f"a row, text or list in the workbook's part {self._part!r} has more than "
                f"{ELEMENT_PARTS_MAX:,} elements or {ELEMENT_BYTES_MAX >> 20} MiB"
            )

    def _start(self, name: str, attributes: dict[str, str]) -> None:
        self._level += 1
        tag = self._tags[name]
        if self._builder is None:
            if tag not in self._wanted:
                return
            self._builder = TreeBuilder()
            self._expat.CharacterDataHandler = self._builder.data
            self._open_level = self._level
            self._open_offset = self._expat.CurrentByteIndex
            self._open_parts = 0
        self._open_parts += 1
        self._builder.start(tag, attributes)

    def _end(self, name: str) -> None:
        if self._builder is not None:
            element = self._builder.end(self._tags[name])
            if self._level == self._open_level:
                self._finished.append(element)
                self._builder = None
                self._expat.CharacterDataHandler = None
        self._level -= 1

    def _refuse_entities(self, *_: object) -> NoReturn:
        raise ValueError(f"its part {self._part!r} has a document type, which can define entities")
