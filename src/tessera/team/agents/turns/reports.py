"""How an agent reports its task's outcome: with the `report` tool, or with a marker in its final message."""

from __future__ import annotations

import re
from typing import Final, Literal

from msgspec import Struct

Outcome = Literal["done", "no_change", "need_input", "gave_up"]
ACCEPT: Final = "accept"  # a person's answer that replaces a missing report
_LINE_START: Final = r"(?:^|\r)[ \t*`_#\u2600-\u27bf\ufe0f\U0001f300-\U0001faff]*"  # Markdown and emoji
# In order of precedence. Each pattern captures the report's message, and allows Markdown around the marker.
_UNFINISHED: Final[dict[Outcome, str]] = {
    "gave_up": rf"{_LINE_START}FAILED[*`_]*:[ *]*(.*)",
    "need_input": rf"{_LINE_START}NEED INPUT[*`_]*:[ *]*(.*)",
}
_FINISHED: Final[dict[Outcome, str]] = {
    "done": r"\A(.*)^[ *`_#]*DONE[\s*`_.]*\Z",
    "no_change": r"\A(.*)^[ *`_#]*NO CHANGE[\s*`_.]*\Z",
}


class Report(Struct, frozen=True):
    """The outcome of a task according to its agent."""

    outcome: Outcome
    message: str = ""
    changes: str = ""  # the digest of the worktree's changes at the time of the report
    justification: str | None = None  # for changes that the gates would hold back

    @property
    def is_success(self) -> bool:
        """True if the agent considers the task finished."""
        return self.outcome in _FINISHED


def marked_in(message: str, *, success: bool) -> Report | None:
    """Return the report of a marker in an agent's final message, or None if there is no marker.

    With `success`, look for `DONE` and `NO CHANGE`. Otherwise look for `FAILED:` and `NEED INPUT:`.
    """
    message = re.sub(r"\x1b\[[\d;]*[mK]", "", message)  # terminal colors
    for outcome, pattern in (_FINISHED if success else _UNFINISHED).items():
        if found := re.search(pattern, message, re.MULTILINE | re.DOTALL):
            return Report(outcome, found[1].strip() if success else found[1].strip(" *\n"))
    return None
