"""A parsed Markdown file, as used by the parsers of the plan formats. Line indexes start at 0.

While they read a `Document`, the parsers collect on it `remarks`, which are notes and warnings for the user,
and `doubts`, which are signs of a misreading that the user is asked about.
"""

from __future__ import annotations

import re
from bisect import bisect
from dataclasses import dataclass, field, replace
from functools import cached_property

from tessera.plans.model import Doubt, Place, Remark


def words(text: str, *, asides: bool = True) -> str:
    """Return a text's words in lower case, without punctuation or emoji. `asides` are in parentheses."""
    return " ".join(re.findall(r"[^\W_]+", (text if asides else re.sub(r"\([^()]*\)", "", text)).lower()))


def split_lines(text: str) -> list[str]:
    """Split text at CR, LF and CRLF. Unlike `str.splitlines`, this matches Markdown's line endings."""
    return re.split(r"\r\n?|\n", text.removeprefix("\ufeff"))


@dataclass(eq=False)
class Section:
    """A heading, with the text that is below it and outside any list."""

    line: int
    level: int  # 0 before the first heading
    path: tuple[str, ...]  # the enclosing headings, and its own
    parent: Section | None = None
    prose: list[int] = field(default_factory=list)
    children: list[Section] = field(default_factory=list)
    end: int = 0  # the line after its last subsection

    @property
    def title(self) -> str:
        """The text of the section's heading."""
        return self.path[-1] if self.path else ""

    @property
    def is_title(self) -> bool:
        """True if this is the file's first heading, and all other headings are below it."""
        return self.level == 1 and self.parent is not None and len(self.parent.children) == 1

    @property
    def lineage(self) -> list[Section]:
        """This section and those that contain it, innermost first."""
        return [self, *(self.parent.lineage if self.parent else ())]


@dataclass(eq=False)
class Entry:
    """A list item."""

    line: int
    indent: int
    marker: str  # such as "-" or "2."; empty for a checkbox without a bullet
    text: str  # the first line, after the marker and the checkbox
    section: Section
    parent: Entry | None = None
    label: str | None = None  # a line such as "Backend:" that introduces its list
    mark: str | None = None  # what is inside its checkbox
    box: int | None = None  # the column of that character
    is_optional: bool = False  # `[ ]*`
    lines: list[int] = field(default_factory=list)  # its other lines, without those of nested items


@dataclass
class Table:
    """A table, with the line and cells of each row."""

    line: int
    section: Section
    columns: list[str]
    rows: list[tuple[int, list[str]]] = field(default_factory=list)


@dataclass
class Document:
    """A parsed Markdown or plain text file, with its sections, list items and tables."""

    file: str
    lines: list[str]
    start: int = 0  # the first line after the front matter
    sections: list[Section] = field(default_factory=list)
    entries: list[Entry] = field(default_factory=list)
    tables: list[Table] = field(default_factory=list)
    code: set[int] = field(default_factory=set)  # lines in fenced blocks
    comments: set[int] = field(default_factory=set)
    attached: set[int] = field(default_factory=set)  # loose lines that have become part of an item's text
    remarks: list[Remark] = field(default_factory=list)
    doubts: list[Doubt] = field(default_factory=list)
    is_sequential: bool | None = None  # as declared in the front matter or a comment

    @cached_property
    def boxes(self) -> list[Entry]:
        """The list items that have a checkbox."""
        return [entry for entry in self.entries if entry.mark is not None]

    @property
    def is_markdown(self) -> bool:
        """True if the file name has a Markdown extension."""
        return self.file.lower().endswith((".md", ".markdown", ".mdx"))

    @property
    def has_commented_list(self) -> bool:
        """True if any HTML comment in the file contains a bullet."""
        return any(self.lines[line].lstrip().startswith(("- ", "* ")) for line in self.comments)

    def below(self, heading: str) -> Document:
        """Return a copy with only the subsections, lists and tables that are below a heading or label."""

        def is_below(*titles: str | None) -> bool:
            return any(words(title or "") == words(heading) for title in titles)

        return replace(
            self,
            sections=[
                self.sections[0],
                *(section for section in self.sections if is_below(*section.path[:-1])),
            ],
            entries=[entry for entry in self.entries if is_below(*entry.section.path, entry.label)],
            tables=[table for table in self.tables if is_below(*table.section.path)],
        )

    def section_at(self, line: int) -> Section:
        """Return the innermost section that contains a line."""
        return self.sections[max(0, bisect(self.sections, line, key=lambda section: section.line) - 1)]

    def place(self, line: int) -> Place:
        """Return the file name and 1-based line number for the 0-based index `line`."""
        return Place(self.file, line + 1)

    def remark(self, line: int, text: str, *, is_warning: bool = False) -> None:
        """Record a note for the user about something on `line` that was ignored or guessed."""
        self.remarks.append(Remark(self.place(line), text, is_warning))

    def stop(self, line: int, text: str) -> None:
        """Mark a line as unclear, which stops the plan. `text` must include the correction."""
        self.remarks.append(Remark(self.place(line), text, is_warning=True, is_unclear=True))

    def warn(self, line: int, text: str) -> None:
        """Record a possible misreading of `line`, which is shown even without `--dry-run`."""
        self.remark(line, text, is_warning=True)

    def text(self, lines: list[int], indent: int = 0) -> str:
        """Return the text of the lines with the given indexes, in file order.

        Up to `indent` columns of indentation are removed. Consecutive blank lines are collapsed into one.
        """
        kept: list[str] = []
        previous = -1
        for index in sorted(lines):
            line = self.lines[index].rstrip()
            if not line and index not in self.code:
                continue
            if kept and index > previous + 1 and not self.lines[index - 1].strip():
                kept.append("")
            kept.append(line[min(indent, len(line) - len(line.lstrip())) :])
            previous = index
        return "\n".join(kept).rstrip()
