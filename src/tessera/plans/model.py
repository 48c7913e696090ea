"""The format-independent data model of a parsed plan: a to-do list whose open items become tasks.

An item's *parts* are the items nested under it. A *reading* is the result of parsing the file in one format.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

DONE: Final = "done"
DROPPED: Final = "dropped"
CRITERION: Final = "a criterion"
PLACEHOLDER: Final = "a placeholder"
WHOLE: Final = "whole"  # the format in which the whole file is one task


class Place(NamedTuple):
    """A file name and line number in a plan."""

    file: str  # as the user named it
    line: int  # from 1

    def __str__(self) -> str:
        return f"{self.file}:{self.line}"


@dataclass(eq=False)
class Item:
    """One piece of work, or a group of other items."""

    place: Place
    title: str  # one line, without the box and the settings
    key: str | None = None  # the id by which the file refers to it, such as "T012" or "1.2"
    body: str = ""  # the text that belongs to it, without that of its parts
    headings: tuple[str, ...] = ()  # outermost first
    skipped: str | None = None  # why it is not run: `DONE`, `DROPPED`, or another short reason
    priority: int = 0  # higher starts first; equal priorities keep the file's order
    # It starts after these. A string is another item's key, or else its title. Waiting for an item includes
    # waiting for its parts, and parts wait for whatever their parent waits for.
    after: list[Item | str] = field(default_factory=list)
    # Like `after`, but inferred from the layout. It gives way where it contradicts `after` or `parent`.
    follows: list[Item] = field(default_factory=list)
    parent: Item | None = None  # its title and body are context for this item
    is_group: bool = False  # only context and order, such as a phase; otherwise it runs after its parts
    alone: list[str] = field(default_factory=list)  # the resources that its task locks
    is_report: bool = False  # it asks only for an answer, not for changes
    proof: str | None = None  # a command that must fail without its change, and pass with it
    effect_class: str | None = None
    box: int | None = None  # the column of the character inside its `[ ]`, if it has a checkbox
    record: Mapping[str, object] = field(default_factory=dict)  # its row or object in an export
    given_key: str = ""  # `key` if it comes from `id=`; other keys change when a plan is renumbered
    background: tuple[str, ...] = ()  # the text around it that belongs to no item, outermost first
    # For a section, or an item whose steps are its body: its lines, and the checkboxes that track it.
    spans: list[range] = field(default_factory=list)
    step_boxes: list[tuple[int, int]] = field(default_factory=list)  # each one's line and column
    title_end: str = ""  # the start of `body`, if the title wraps onto it; not part of the task's id
    merged_into: Item | None = None  # the item whose task includes this one
    id_headings: tuple[str, ...] = ()  # the headings in the task's id, if they differ from `headings`

    @property
    def is_open(self) -> bool:
        """True if the item needs a task. False for a skipped item, or a mere container such as a phase."""
        return self.skipped is None and not self.is_group

    @property
    def label(self) -> str:
        """The plan item's title, shortened and quoted for use in errors and warnings."""
        return repr(self.title[:60])


class Remark(NamedTuple):
    """A note or warning for the user about something that the plan parser ignored or guessed.

    A parser must add a remark whenever it drops part of a plan.
    """

    place: Place
    text: str
    is_warning: bool = False  # a possible misreading, which is shown even without --dry-run
    is_unclear: bool = False  # a task might run, or start early, against the user's intention; see `doubts`


class Doubt(NamedTuple):
    """A reason why a plan may have been misread. No task is stored until the user has chosen a reading."""

    place: Place
    cause: str
    formats: tuple[str, ...] = ()  # the other plausible readings, besides the whole file as one task
    is_about_order: bool = False  # running the tasks one at a time settles it
    items: tuple[Item, ...] = ()  # it is settled if one of these was stored without a question


@dataclass
class Plan:
    """A parsed plan file or directory. Items are in file order, with parents before their children."""

    format: str
    items: list[Item] = field(default_factory=list)
    remarks: list[Remark] = field(default_factory=list)
    is_sequential: bool = False  # each item waits for the one before it
    has_chosen_order: bool = False  # it is sequential because the user chose that in a terminal
    out_of_order: frozenset[Item] = frozenset()  # items that cannot run, which the chosen order passes over
    is_declared_parallel: bool = False
    is_excerpt: bool = False  # an export, whose references may lead to items outside it
    unordered_steps: Place | None = None  # the start of numbered tasks for which the file states no order
    doubts: list[Doubt] = field(default_factory=list)
    # The list items that the `spans` of this plan's items contain. A store may have tasks for them.
    list_items: list[Item] = field(default_factory=list)
    # Filled in by `importer`: the whole file, and the format and encoding if the user chose them.
    text: str = field(default="", repr=False)
    given_format: str | None = None
    given_encoding: str | None = None
    checkout: str = ""  # the root of the plan's repository, if the agents work on a different one

    def warn(self, item: Item, text: str) -> None:
        """Add a warning that consists of the item's title and `text`."""
        self.remarks.append(Remark(item.place, f"{item.label} {text}", is_warning=True))
