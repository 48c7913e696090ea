"""How a stream is stored as entries of a transcript.

An entry of the kind `chunk` holds a JSON array of one step's chunks. An entry of the kind `reset` withdraws
everything that its step has emitted so far. A *mark* is a `chunk` entry with an empty array, which earlier
releases therefore skip. Its exit code is a `Mark`.

Why: docs/decisions/applications.md#streams
"""

from __future__ import annotations

from typing import Final, NamedTuple

CHUNK = "chunk"
RESET = "reset"


class Mark:
    """The meanings of marks. The numbers are stored, and `statements.sql` uses them too."""

    # The label has a step's id, and then the key and the name of the row that recorded its outcome.
    DONE: Final = 0
    STOPPED: Final = 1
    # The task has received a message. The label has the key of that row as both step and name.
    REPLY: Final = 2
    # The label has the id of a descendant, and the position of one of its entries.
    LINK: Final = 3  # that entry belongs here
    WITHDRAWAL: Final = 4  # that entry's step is reset


LINKS: Final = (Mark.LINK, Mark.WITHDRAWAL)


class Label(NamedTuple):
    """The parts of a stream entry's label. `key` identifies the request that stored it."""

    key: str
    step: str
    name: str

    @classmethod
    def parse(cls, label: str) -> Label:
        """Split a stored label."""
        return cls(*[*label.split(" ", 2), "", ""][:3])


class Link(NamedTuple):
    """The entry of a descendant's transcript that a `LINK` or `WITHDRAWAL` mark refers to."""

    task_id: str
    position_text: str

    @classmethod
    def parse(cls, label: str) -> Link:
        """Read a mark's label, which has the task and the position in place of a step's id and name."""
        _, task_id, position = Label.parse(label)
        return cls(task_id, position)

    @property
    def position(self) -> int:
        """The byte offset at which the entry ends."""
        return int(self.position_text)


class Text(NamedTuple):
    """An entry to store."""

    kind: str
    text: str
    label: str
    exit_code: int | None = None
    omitted_bytes: int = 0
