"""Derive a stable task id for each item of a plan.

The id is a hash of the item's file, headings, parents and title, without their numbers and status marks.
Checking the checkbox, moving the item to another line, or editing its body or dependencies does not change
the id. Items that share all of these are numbered, and `matching` distinguishes them (*namesakes*).
A task's input, its *brief*, has its instructions under "do" and the item's `Source` under `SOURCE`.

Earlier releases hashed the numbers and marks too. Their ids are called *verbatim*, and are still recognized.

Do not change either hash: existing items would get new ids, and finished work would run again.

The first releases hashed an item's whole text, as read by a line-based parser. `legacy_items_by_line` is a
copy of that parser. Do not fix its parsing bugs, because that would change the ids.
"""

from __future__ import annotations

import hashlib
import re
import unicodedata
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path
from typing import Final

from msgspec import Struct

from tessera.changes.names import PLAN_ID_PREFIX
from tessera.core.documents import lenient
from tessera.core.locations.git_layout import is_checkout
from tessera.plans import numbering, vocabulary
from tessera.plans.model import Item, Plan

ID_PREFIX: Final = PLAN_ID_PREFIX
SOURCE: Final = "plan_item"  # the key of `Source` in a brief
_DEPENDENCIES: Final = re.compile(r"\((?:depends on|blocked by)[^()]*\)")
_DECORATION: Final = re.compile(r"\(\d+/\d+\)|[*_`:\u2600-\u27bf\ufe0f\U0001f300-\U0001faff]")
_POSITIONS: Final = (numbering.Kind.TASK, numbering.Kind.STEP, numbering.Kind.PHASE)
_FIRST_LINE: Final = re.compile(r"^(?![-*> ]*+(?:Status\b|\[.\])).*\w.*", re.MULTILINE)
_SECTION: Final = re.compile(r"\n(?:\n|Plan: .*\n)Section: (.*)")
_ITEM: Final = re.compile(r"\s*(?:[-*+]|\d+[.)])\s+(?:\[(?P<box>[ xX-])\](?!\()\s*)?(?P<text>.*)")
_BLOCKS: Final = {"<!--": "-->", "```": "```", "~~~": "~~~"}
_TEXT: Final = re.compile(r"\s*[^\s#>|<].*[^\s:=*_-]\s*")
_SETTINGS: Final = re.compile(r"(?:\s*\S+=(?:enola|tceffe)(?=\s))*\s*")  # matches the reversed line
PART_OF: Final = "\n\nIt is a part of: "
_PARENT_CHARS_MAX: Final = 64 << 10  # hashing more for each part would take quadratic time


class Source(Struct, frozen=True, omit_defaults=True):
    """Identifies the plan item that a task was created from. It is stored in the task's input."""

    id: str
    file: str  # relative to its repository, or else absolute; empty for a pipe
    title: str  # a digest
    section: str  # a digest of the headings
    heading: str = ""  # a digest of the innermost heading
    alone: tuple[str, ...] = ()
    format: str | None = None  # if the user chose it
    encoding: str | None = None
    key: str = ""  # from `id=`
    checkout: str = ""  # the directory that `file` is relative to, unless it is the agents' repository
    was_ticked: bool = False  # the user asked for this task although the item is marked as done
    in_order: bool = False  # the user chose to run the plan in order
    number: int = 0  # as the preview shows it, counted for each queue; tasks stored before 0.7 have none


class Names:
    """Hashes the titles and headings of one plan."""

    def __init__(self, plan: Plan, *, verbatim: bool = False) -> None:
        self._is_verbatim = verbatim or plan.is_excerpt  # a tracker's titles are data
        titles = {text for item in plan.items for text in (item.title, *item.headings)}
        numbers = filter(None, map(numbering.split, titles))
        # Words such as "Fix" in "Fix 1:" that start a numbering in this plan. "" is a bare number.
        self._counted = {
            number.label for number in numbers if number.is_first and " " not in number.label
        } | {""}

    def digest(self, text: str, body: str = "") -> str:
        """Hash a title without its status and its position, such as "Task 2".

        If it is only a number, the first line of `body` is used in its place.
        """
        if not self._is_verbatim:
            text = vocabulary.split_tag(text)[0].removeprefix("[ ] ").removeprefix("[x] ")
            number = numbering.split(text)
            if number and (number.kind in _POSITIONS if number.kind else number.label in self._counted):
                first = _FIRST_LINE.search(body) if number.kind else None
                text = number.rest or (first[0] if first else text)
        return text_digest(text)

    def digests_in(self, brief: Mapping[str, object]) -> tuple[str, str]:
        """Return the `title` and `section` that a stored task's `Source` would have today."""
        text = str(brief.get("do"))
        headings = [heading for line in _SECTION.findall(text)[:1] for heading in line.split(" > ")]
        title, _, body = text.partition("\n")
        return self.digest(title, body), digest(*map(self.digest, headings))


def sources_of(plan: Plan, known_file: str | None = None) -> dict[Item, Source]:
    """Compute a `Source` for every plan item: the task id, file and title hash that identify it.

    Finished items are included. Task ids depend on the plan's file name. Pass `known_file` to use that name
    instead of deriving it from the plan's path.
    """
    return {item: source for item, _, source in named_sources(plan, known_file)}


def named_sources(
    plan: Plan, known_file: str | None = None, *, verbatim: bool = False, checkout: str | None = None
) -> Iterator[tuple[Item, str, Source]]:
    """Yield each plan item, the hash that it shares with its namesakes, and its `Source`.

    With `checkout`, name the files as if that directory were their repository. "" stands for none.
    """
    names = Names(plan, verbatim=verbatim)
    name_of = cache(_name_of)
    digest_of = cache(names.digest)
    seen: Counter[str] = Counter()
    paths: dict[Item | None, str] = {None: ""}
    for item in plan.items:
        file = known_file or name_of(item.place.file, checkout)
        title = names.digest(_without_key(item), item.body)
        headings = [digest_of(heading) for heading in item.id_headings or item.headings]
        section = digest(*headings)
        heading = "".join(headings[-1:])
        paths[item] = digest(paths[item.parent], title)
        if plan.is_excerpt and item.key is not None:  # the next export has another name and other sections
            name = digest(item.key, title)
        else:
            name = digest(file, section, paths[item])
        seen[name] += 1
        settings = tuple(item.alone), plan.given_format, plan.given_encoding, item.given_key, plan.checkout
        task_id = id_of(name, seen[name])
        source = Source(task_id, file, title, section, heading, *settings, in_order=plan.has_chosen_order)
        yield item, name, source


def id_of(name: str, number: int) -> str:
    """Return the task id for one of the items that share the hash `name`. They are numbered from 1."""
    return ID_PREFIX + digest(name, str(number))


def replacement_id(planned_id: str, stored_id: str) -> str:
    """Return the id of the task that replaces `stored_id`, for the item whose own id is `planned_id`."""
    return ID_PREFIX + digest(planned_id, stored_id)


def source_in(brief: object) -> Source | None:
    """Return the plan item reference stored in a task's input, or None if there is none."""
    return lenient.convert(brief, Source, key=SOURCE)


def number_in(brief: object) -> int:
    """Return the number of the plan item in a task's input, or 0 if it has none."""
    source = source_in(brief)
    return source.number if source else 0


def file_of(brief: object, root: Path) -> Path | None:
    """Return the plan file that a task's input names. `root` is the checkout that the agents work on.

    Return None if the plan was a pipe, or if the release that stored the task did not record the file.
    """
    source = source_in(brief)
    return Path(source.checkout or root, source.file) if source and source.file else None


def text_digest(text: str) -> str:
    """Hash a title or heading, ignoring case, spacing and formatting.

    Annotations such as "(2/5)" and "(depends on T001)" are ignored too.
    """
    text = unicodedata.normalize("NFC", text).casefold()
    return digest(*_DECORATION.sub("", _DEPENDENCIES.sub("", text)).split())


def digest(*parts: str) -> str:
    """Return a short hash of some strings."""
    return hashlib.sha256("\0".join(parts).encode(errors="replace")).hexdigest()[:12]


def repository_of(path: Path) -> Path | None:
    """Return the root of the checkout that contains an absolute path."""
    return next(filter(is_checkout, (path, *path.parents)), None)


def _without_key(item: Item) -> str:
    """Return an item's title without a leading number such as "T012".

    Task ids are computed from this shortened title, so renumbering a plan does not change them.
    """
    first, _, rest = item.title.partition(" ")
    return rest if rest and first.strip("*_`[]:.)") == item.key else item.title


def _name_of(file: str, checkout: str | None) -> str:
    """Return a stable name for `file`: its path within its repository, or else its absolute path.

    Return "" for a pipe, or anything else that is not a regular file.
    """
    path = Path(file).resolve()
    if not path.is_file():
        return ""
    root = repository_of(path) if checkout is None else checkout
    name = path.relative_to(root) if root and path.is_relative_to(root) else path
    return str(name).encode(errors="replace").decode()


@dataclass
class LegacyItem:
    """A plan item from the parser of earlier Tessera releases, used to compute the item's old task id."""

    lines: list[str]
    indent: int = 0
    parent: LegacyItem | None = None

    @cached_property
    def text(self) -> str:
        """The plan item's text, without any `name=value` settings at the end of its first line."""
        first, newline, below = "\n".join(self.lines).strip().partition("\n")
        settings = _SETTINGS.match(first[::-1])
        return first[: len(first) - (settings.end() if settings else 0)] + newline + below

    @property
    def instructions(self) -> str:
        """The text that earlier releases stored in the item's task."""
        return self.text + (PART_OF + self.parent.text[:_PARENT_CHARS_MAX] if self.parent else "")

    @property
    def task_id(self) -> str:
        """The task id that earlier releases derived from this item."""
        return ID_PREFIX + digest(self.instructions)


def legacy_outline(text: str) -> tuple[str, str]:
    """Return `(item's first line, parent's first line)` for the plan item that a task came from.

    `text` is the task's instructions, in the format of an earlier Tessera release.
    """
    return text.partition("\n")[0], text.partition(PART_OF)[2].partition("\n")[0]


def legacy_items_by_line(text: str) -> dict[int, LegacyItem]:
    """Parse a plan as earlier releases did, and return its items keyed by line number."""
    lines = text.splitlines()
    numbers = [1]
    for line in text.splitlines(keepends=True):  # which also splits at form feeds and the like
        numbers.append(numbers[-1] + line.endswith("\n"))
    if not any(map(_ITEM.match, lines)):
        return {number: LegacyItem([line]) for number, line in zip(numbers, lines, strict=False)}
    items: dict[int, LegacyItem] = {}
    last: LegacyItem | None = None
    for number, before, line, is_in_block in zip(numbers, ["", *lines], lines, _blocks(lines), strict=False):
        bullet = None if is_in_block else _ITEM.match(line)
        indent = len(line) - len(line.lstrip())
        is_continuation = before.strip() and not (bullet or is_in_block) and _TEXT.fullmatch(line)
        while last is not None and indent <= last.indent and line.strip() and not is_continuation:
            last = last.parent
        if bullet and (bullet["box"] or last is None):
            last = items[number] = LegacyItem([bullet["text"]], indent, last)
        elif last is not None:
            last.lines.append(line[min(indent, last.indent) :].rstrip())
    return items


def _blocks(lines: list[str]) -> Iterator[bool]:
    """Yield one bool per line: whether the line is part of a comment or code block."""
    end = ""
    is_indented = False
    for line in lines:
        if is_indented and line[:1].strip():
            end = ""
        rest = line.lstrip()
        if not end and (opening := next(filter(rest.startswith, _BLOCKS), None)):
            end = _BLOCKS[opening]
            is_indented = rest != line
            rest = rest.removeprefix(opening)
        yield bool(end)
        if end in rest:
            end = ""
