"""What the worksheets of a workbook share: their list, their texts and their number formats."""

from __future__ import annotations

import re
from decimal import Decimal
from functools import cached_property
from typing import BinaryIO, Final, NamedTuple
from xml.etree.ElementTree import Element

from openpyxl.styles import numbers
from openpyxl.utils import datetime as dates

from tessera.core.documents.exact_numbers import is_rounded
from tessera.plans.records.workbooks.archive import Archive, TooLarge
from tessera.plans.records.workbooks.cells import Typed, number_text

TEXTS_MAX: Final = 4_000_000  # cells cannot use more within the limit on a workbook's size
TRUE: Final = ("1", "true")
_ESCAPE: Final = re.compile(r"_x(00[01][0-9A-F]|005F|FFF[EF])_")  # how Excel stores control characters
_INTEGER: Final = re.compile(r"[-+]?\d+")
_WRITTEN_DIGITS_MAX: Final = 16  # of a number that openpyxl writes
# Built-in formats whose codes depend on Excel's language: Chinese, Japanese, Korean and Thai.
_REGIONAL_FORMATS: Final = {
    **dict.fromkeys((*range(27, 32), 36, *range(50, 59), *range(71, 75), 81), "yyyy-mm-dd"),
    **dict.fromkeys((*range(32, 36), 75, 76, 78, 80), "h:mm:ss"),
    67: "0%",
    68: "0.00%",
    77: "yyyy-mm-dd h:mm",
    79: "[h]:mm:ss",
}


class Tab(NamedTuple):
    """A worksheet's entry in the workbook."""

    name: str
    part: str
    is_visible: bool


class NumberFormat(NamedTuple):
    """The format of a cell. A duration's format is also that of a date."""

    code: str
    is_date: bool = False
    is_duration: bool = False


_GENERAL: Final = NumberFormat("General")


class Workbook:
    """An open workbook.

    Attributes:
        needs_calculation: Its author has asked for every formula to be calculated when it is opened.
    """

    def __init__(self, file: BinaryIO) -> None:
        self.archive = Archive(file)
        documents = [link.part for link in self.archive.links("").values() if link.kind == "officeDocument"]
        if not documents:
            raise ValueError("the archive has no document")
        self._links = self.archive.links(documents[0])
        elements = self.archive.elements(documents[0], "sheets", "workbookPr", "calcPr")
        settings = {element.tag: element for element in elements}
        absent = Element("")
        self.tabs = [tab for tab in map(self._tab, settings.get("sheets", absent)) if tab]
        if not self.tabs:
            raise ValueError("it has no worksheet")
        self.needs_calculation = settings.get("calcPr", absent).get("fullCalcOnLoad") in TRUE
        starts_in_1904 = settings.get("workbookPr", absent).get("date1904") in TRUE
        self._epoch = dates.MAC_EPOCH if starts_in_1904 else dates.WINDOWS_EPOCH

    def text(self, cell: Element) -> str:
        """Return the text of a cell, or of its formula's saved result."""
        kind = cell.get("t", "n")
        if kind == "inlineStr":
            inline = cell.find("is")
            return "" if inline is None else _rich_text(inline)
        value = cell.findtext("v")
        if not value:
            return ""
        if kind == "s":
            return self._shared_texts[int(value)]
        number_format = self._number_formats.get(cell.get("s", "0"), _GENERAL)
        if kind == "n":
            return (
                self._date(value, number_format) if number_format.is_date else _number(value, number_format)
            )
        if kind == "d":
            return _typed_date(dates.from_ISO8601(value), number_format)
        if kind == "b":
            is_true = value in TRUE
            return Typed.of(str(is_true).upper(), is_true)
        return Typed.of(value, value) if kind == "e" else _unescaped(value)

    def _date(self, value: str, number_format: NumberFormat) -> str:
        try:
            date = dates.from_excel(float(value), self._epoch, number_format.is_duration)
        except (OverflowError, ValueError):
            return Typed.of("#VALUE!", "#VALUE!")
        return _typed_date(date, number_format)

    def _tab(self, sheet: Element) -> Tab | None:
        """Return None for a sheet that has no cells, such as a chart."""
        link_id = next((value for name, value in sheet.items() if name.endswith(" id")), "")
        link = self._links.get(link_id)
        if link is None or link.kind != "worksheet":
            return None
        return Tab(sheet.get("name", ""), link.part, sheet.get("state", "visible") == "visible")

    def _part(self, kind: str) -> str | None:
        parts = (link.part for link in self._links.values() if link.kind == kind)
        return next(filter(self.archive.has, parts), None)

    @cached_property
    def _shared_texts(self) -> list[str]:
        part = self._part("sharedStrings")
        texts = []
        for element in self.archive.elements(part, "si") if part else ():
            texts.append(_rich_text(element))
            if len(texts) > TEXTS_MAX:
                raise TooLarge(f"the workbook has more than {TEXTS_MAX:,} different texts")
        return texts

    @cached_property
    def _number_formats(self) -> dict[str, NumberFormat]:
        """The number format of each style, by the attribute with which a cell refers to it."""
        part = self._part("styles")
        elements = self.archive.elements(part, "numFmts", "cellXfs") if part else ()
        lists = {element.tag: element for element in elements}
        codes = numbers.BUILTIN_FORMATS | _REGIONAL_FORMATS
        for custom in lists.get("numFmts", ()):
            codes[int(custom.attrib["numFmtId"])] = custom.get("formatCode", "General")
        formats = {
            number: NumberFormat(code, numbers.is_date_format(code), numbers.is_timedelta_format(code))
            for number, code in codes.items()
        }
        return {
            str(index): formats.get(int(style.get("numFmtId", 0)), _GENERAL)
            for index, style in enumerate(lists.get("cellXfs", ()))
        }


def _rich_text(element: Element) -> str:
    """Return a text without its styles and its phonetic hints."""
    runs = [run.findtext("t", "") for run in element.findall("r")]
    return _unescaped(element.findtext("t", "") + "".join(runs))


def _unescaped(text: str) -> str:
    return _ESCAPE.sub(lambda code: chr(int(code[1], 16)), text) if "_x" in text else text


def _number(literal: str, number_format: NumberFormat) -> str:
    """Return the text of a number. One with more digits than a spreadsheet holds stays text, with all."""
    code = number_format.code
    if _INTEGER.fullmatch(literal):
        integer = int(literal)
        text = number_text(Decimal(integer), code)
        return text if abs(integer) >= 10**_WRITTEN_DIGITS_MAX else Typed.of(text, integer, code)
    value = float(literal)
    if is_rounded(literal, value):
        return literal
    return Typed.of(number_text(Decimal(f"{value:.15g}"), code), value, code)  # the digits that Excel shows


def _typed_date(value: object, number_format: NumberFormat) -> str:
    return Typed.of(str(value).removesuffix(" 00:00:00"), value, number_format.code)
