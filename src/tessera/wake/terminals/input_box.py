"""Find an agent's input box on a terminal's screen, and decide the steps that type a prompt into it.

The tmux and pty endpoints use these pure functions before and after typing a wake-up prompt. They recognize
an input box by these conventions:

- The box starts with a prompt symbol. Claude Code adds a no-break space, which its menus lack.
- Suggested text is faint, and typed text is not.
- An application that hides the terminal's cursor draws its own cursor as a single reverse-video cell.

If no input box is recognized, nothing may be typed.

A `TypingAttempt` pastes the text, verifies that the box contains nothing else, presses Enter, and verifies
that the text is gone. It performs no I/O: the caller supplies screens and times, and carries out each step.

Why: docs/decisions/messages.md#typing-is-the-last-resort
"""

from __future__ import annotations

import re
import unicodedata
from dataclasses import dataclass
from enum import Enum
from typing import Final, Literal

from tessera.wake import states
from tessera.wake.limits import ENTER_PAUSES_US, GONE_US, POLL_US, PROVE_US
from tessera.wake.message_text import END_OF_LINE, end, head
from tessera.wake.states import NOT_READY, STAGED, WRITTEN, Result

NO_PROMPT: Final = "no_prompt"
DIALOG: Final = "dialog"
NOT_AT_PROMPT: Final = "not_at_prompt"
Presence = Literal["alone", "mixed", "absent"]
_SIDES: Final = "\u2502\u2503|\u2551\u258c\u258f"  # Vertical borders of an input box.
_BLANK: Final = _SIDES + " \u00a0"


def _mark(signs: str) -> re.Pattern[str]:
    return re.compile(rf"^[{_BLANK}]*(?:{signs})(?=\s|$)")


_PROMPT_SYMBOL: Final = r"[\w.@:~/+-]*[>\u203a\u276f\u00bb]{1,2}"
_SPEAKER_LABEL: Final = r"(?i:you|user|human|me|ask|chat|input|message|prompt|query):"
_SHELL_PROMPT: Final = r"(?:\([^)]*\) ?)?(?:\[[^\]]*\]|[\w.@:~/+-]*) ?[>\u203a\u276f\u00bb$%#]+"
_HORIZONTAL_RULE: Final = re.compile(r"^\s*[\u2500-\u257f\u2580-\u259f]{10,}\s*$")
_CHOICE: Final = re.compile(
    r"^\s*(?:\d+[.):]|\[.?\]|\(.?\)|(?:yes|no|ok|allow|deny|approve|reject|cancel|continue)\b)", re.IGNORECASE
)
_QUESTION: Final = re.compile(
    r"\by(?:es)?\s*/\s*no?\b|\b(?:are you sure|press enter|type yes)\b|"
    r"\b(?:accept|allow|confirm|continue|delete|discard|erase|install|overwrite|proceed|remove|replace|trust)\b"
    r"[^?]*\?\s*$",
    re.IGNORECASE,
)
_PLACEHOLDER: Final = re.compile(r"\[Pasted(?:Content|text)[^\]]*\]")  # Matched with whitespace removed.
_TAIL_CHARS: Final = 200  # Trailing characters to compare if a wake's start has scrolled off screen.
_STYLE: Final = re.compile(r"\x1b\[([0-9;:]*)m|\x1b\][^\x07\x1b]*(?:\x07|\x1b\\)|\x1b[()][A-Z0-9]|[\x0e\x0f]")


@dataclass(frozen=True, slots=True)
class Cell:
    """One character cell of a terminal screen, with its faint and reverse-video attributes.

    A wide character takes two cells, and the second cell is empty.
    """

    char: str
    faint: bool = False
    reverse: bool = False


@dataclass(frozen=True, slots=True)
class Screen:
    """The visible contents of a terminal."""

    rows: tuple[tuple[Cell, ...], ...]
    cursor: tuple[int, int] | None  # Column and row, or None if hidden.
    width: int

    def text(self, row: int) -> str:
        """Return a row as plain text, with one character per cell."""
        return "".join(cell.char[:1] or " " for cell in self.rows[row]).rstrip()


@dataclass(frozen=True, slots=True)
class PromptStyle:
    """The user's settings for recognizing an agent program's input line on the screen."""

    promptless: bool = False  # The program may show no prompt symbol.
    lines: bool = False  # The program reads plain lines and may prompt with a label such as `You:`.
    shell: bool = False  # The program may be a shell.

    @property
    def mark(self) -> re.Pattern[str]:
        """The pattern that matches the marker at the start of the agent's input line."""
        return _MARKS[self.lines, self.shell]


_MARKS: Final = {
    (lines, shell): _mark(
        _PROMPT_SYMBOL + (f"|{_SPEAKER_LABEL}" if lines else "") + (f"|{_SHELL_PROMPT}" if shell else "")
    )
    for lines in (False, True)
    for shell in (False, True)
}


def cells(row: str) -> tuple[Cell, ...]:
    """Parse a row with SGR escape sequences, as printed by `tmux capture-pane -e`, into cells."""
    parsed: list[Cell] = []
    faint = reverse = False
    position = 0
    for escape in [*_STYLE.finditer(row), None]:
        for char in row[position : escape.start() if escape else len(row)]:
            if unicodedata.combining(char) and parsed:
                parsed[-1] = Cell(parsed[-1].char + char, faint, reverse)
                continue
            parsed.append(Cell(char, faint, reverse))
            if unicodedata.east_asian_width(char) in "WF":
                parsed.append(Cell("", faint, reverse))
        if escape is not None:
            position = escape.end()
            if escape[1] is not None:
                faint, reverse = _apply_sgr(escape[1], faint, reverse)
    return tuple(parsed)


def _apply_sgr(codes: str, faint: bool, reverse: bool) -> tuple[bool, bool]:
    """Return `(faint, reverse)` after an SGR (text style) escape sequence. Code 0 resets both."""
    numbers = [int(code.split(":")[0] or 0) for code in codes.split(";")]
    while numbers:
        code = numbers.pop(0)
        if code in (38, 48, 58) and numbers:  # Skip a color's parameters, which are not styles.
            del numbers[: 2 if numbers[0] == 5 else 4]  # `5;INDEX` or `2;R;G;B`
        elif code == 0:
            faint = reverse = False
        elif code in (2, 22):
            faint = code == 2
        elif code in (7, 27):
            reverse = code == 7
    return faint, reverse


def why_not(screen: Screen, style: PromptStyle) -> str | None:
    """Return why nothing can be typed now, or None if the cursor is in an empty input box."""
    caret = _caret(screen)
    if caret is None or caret[1] >= len(screen.rows):
        return DIALOG if _offers_choices(screen, style) else NO_PROMPT
    column, row = caret
    mark = style.mark.match(screen.text(row))
    if mark is not None:
        if text := _typed(screen, row, caret, mark.end()).strip(_BLANK):
            return DIALOG if _CHOICE.match(text) else states.DRAFT
        if column < mark.end():
            return NOT_AT_PROMPT
        if row > 0 and _QUESTION.search(screen.text(row - 1)):
            return DIALOG
        return states.DRAFT if _continues_below(screen, row) else None
    draft = _draft_above(screen, caret, style)
    if draft is not None:
        return DIALOG if _CHOICE.match(draft) else states.DRAFT
    if _typed(screen, row, caret).strip(_BLANK):
        return NOT_AT_PROMPT
    return None if style.promptless else NO_PROMPT


def presence_of(screen: Screen, style: PromptStyle, message_id: str, texts: tuple[str, ...]) -> Presence:
    """Determine whether the wake-up prompt `message_id` is in the agent's input box on `screen`.

    - `alone`: the box contains the prompt and nothing else.
    - `mixed`: the box also contains other text, or shows only part of the prompt so far.
    - `absent`: the prompt is not in the box.

    `texts` are the forms in which the prompt may have been typed. A long prompt is also recognized if the
    application shows a paste placeholder instead, or if its start has scrolled off screen.
    """
    caret = _caret(screen)
    if caret is None or caret[1] >= len(screen.rows):
        return "absent"
    header = _squeezed(head(message_id))
    closing = _squeezed(end(message_id))
    presence: Presence = "absent"
    text_below = ""
    for row in range(caret[1], -1, -1):
        shown = screen.text(row)
        if _HORIZONTAL_RULE.match(shown):
            break
        if mark := style.mark.match(shown):
            typed = _squeezed(_typed(screen, row, caret, mark.end())) + text_below
            has_cursor = _continues(screen, row, caret)
            if _is_placeholder_for(typed, texts) or (typed.startswith(header) and typed.endswith(closing)):
                return "alone" if has_cursor or screen.text(caret[1]).strip(_BLANK) else "mixed"
            if has_cursor and not (header in typed or closing in typed or _PLACEHOLDER.search(typed)):
                return presence
            # A line of the wake may resemble a prompt, so keep searching upwards.
            presence = "mixed" if has_cursor else presence
        text_below = _squeezed(_typed(screen, row, caret)) + text_below
        if style.promptless and text_below.startswith(header) and text_below.endswith(closing):
            return "alone"
    begun_above = header not in text_below and text_below.endswith(closing)
    if begun_above and any(_squeezed(text).endswith(text_below[-_TAIL_CHARS:]) for text in texts):
        return "alone"
    return presence


def _is_placeholder_for(typed: str, texts: tuple[str, ...]) -> bool:
    """Return True if `typed` is just a placeholder like `[Pasted text …]` that stands for one of `texts`.

    A placeholder matches a text if it shows the text's length in characters or in lines.
    """
    if not _PLACEHOLDER.fullmatch(typed):
        return False
    numbers = set(re.findall(r"\d+", typed.replace(",", "")))
    newlines = [text.count("\n") for text in texts]
    sizes = [*map(len, texts), *newlines, *(count + 1 for count in newlines)]
    return bool(numbers & set(map(str, sizes)))


def _squeezed(text: str) -> str:
    """Strip whitespace and box borders, so that texts compare equal however they are wrapped."""
    return "".join(text.replace(END_OF_LINE, "").translate(_NO_SIDES).split())


_NO_SIDES: Final = str.maketrans("", "", _SIDES)


def _caret(screen: Screen) -> tuple[int, int] | None:
    """Return the cursor's position as `(column, row)`.

    If the cursor is hidden, look for a single reverse-video cell drawn instead.
    """
    if screen.cursor is not None:
        return screen.cursor
    for row in reversed(range(len(screen.rows))):
        columns = [column for column, cell in enumerate(screen.rows[row]) if cell.reverse and cell.char]
        if len(columns) == 1:
            return columns[0], row
    return None


def _typed(screen: Screen, row: int, caret: tuple[int, int], begin: int = 0) -> str:
    """Return the text that was typed in a row, leaving out the application's faint suggestions.

    If the application draws its cursor over a suggested character, that character is left out too.
    """
    line = screen.rows[row]
    suggested = begin < len(line) and any(cell.faint and cell.char.strip() for cell in line[caret[0] + 1 :])
    return "".join(
        cell.char
        for column, cell in enumerate(line[begin:], begin)
        if not cell.faint and not (cell.reverse and suggested and (column, row) == caret)
    )


def _indent(text: str) -> int:
    return len(text) - len(text.lstrip(_BLANK))


def _continues(screen: Screen, first: int, caret: tuple[int, int]) -> bool:
    """Return True if the cursor is in a multi-line input that starts at row `first`.

    Each later row, down to the cursor, must be indented or must follow a row that fills the screen's width.
    """
    edge = _indent(screen.text(first))
    for row in range(first + 1, caret[1] + 1):
        text = screen.text(row)
        blank_indent = caret[0] if row == caret[1] else edge + 1
        indent = _indent(text) if text.strip(_BLANK) else blank_indent
        if indent <= edge and len(screen.text(row - 1)) < screen.width:
            return False
    return True


def _draft_above(screen: Screen, caret: tuple[int, int], style: PromptStyle) -> str | None:
    """Return the first line of the unsent multi-line input that the cursor is in, or None."""
    for row in range(caret[1] - 1, -1, -1):
        text = screen.text(row)
        if _HORIZONTAL_RULE.match(text):
            return None
        mark = style.mark.match(text)
        if mark and _continues(screen, row, caret):
            return text[mark.end() :]
    return None


def _continues_below(screen: Screen, row: int) -> bool:
    """Return True if the user seems to have typed on the second line of the agent's input box.

    `row` is the screen row of the box's first line, which is empty.
    """
    if row + 1 >= len(screen.rows):
        return False
    text = screen.text(row + 1)
    typed = [
        cell for cell in screen.rows[row + 1] if not cell.faint and not cell.reverse and cell.char.strip()
    ]
    return bool(typed) and text.startswith("  ") and not _HORIZONTAL_RULE.match(text)


def _offers_choices(screen: Screen, style: PromptStyle) -> bool:
    texts = [screen.text(row) for row in range(len(screen.rows))]
    return any((mark := style.mark.match(text)) and _CHOICE.match(text[mark.end() :]) for text in texts)


class Action(Enum):
    """The next step in typing a prompt into a terminal: paste the text, press Enter, or wait.

    After `WAIT`, the caller captures the terminal's screen again.
    """

    PASTE = "paste"
    ENTER = "enter"
    WAIT = "wait"


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A snapshot of a terminal's screen and input state."""

    screen: Screen
    cooked: bool  # Canonical mode, in which every Enter submits a line.
    unread: bool  # The program has unread input.


class TypingAttempt:
    """One attempt to paste a wake-up prompt into an agent's input box and submit it with Enter.

    The prompt counts as submitted once it disappears from the box. An agent program may treat an Enter soon
    after a paste as part of the paste. Enter is therefore repeated, with increasing delays, while the box
    contains only the prompt.
    """

    def __init__(
        self,
        message_id: str,
        text: str,
        style: PromptStyle,
        *,
        earlier: tuple[str, ...] = (),
        pause_us: int = ENTER_PAUSES_US[0],
    ) -> None:
        self._message_id = message_id
        self._style = style
        self._pause_us = pause_us  # Delay before the first Enter.
        self._texts = (text, *earlier)
        self._may_be_present = bool(earlier)  # True once this or an earlier attempt pasted the wake.
        self._pasted_us: int | None = None
        self._alone_since_us: int | None = None  # Since when the box has shown only the wake.
        self._entered_us: int | None = None
        self._absent_since_us: int | None = None  # When the wake disappeared from the input box.
        self._enters = 0
        self._cooked: bool | None = None  # The terminal's mode at the first snapshot.

    def next(self, snapshot: Snapshot, now_us: int) -> Action | Result:
        """Return the next action, or the result if the attempt has ended."""
        presence = presence_of(snapshot.screen, self._style, self._message_id, self._texts)
        if self._entered_us is not None:
            return self._after_enter(snapshot, presence, now_us - self._entered_us, now_us)
        if self._cooked is None:
            self._cooked = snapshot.cooked
        if self._cooked != snapshot.cooked:
            # Another program took over and may not have drawn its screen yet.
            late = self._pasted_us is None or now_us - self._pasted_us >= PROVE_US
            self._alone_since_us = None
            return self.refused(NOT_AT_PROMPT) if late else Action.WAIT
        if presence == "alone" and self._may_be_present:
            self._alone_since_us = now_us if self._alone_since_us is None else self._alone_since_us
            return Action.ENTER if now_us - self._alone_since_us >= self._pause_us else Action.WAIT
        self._alone_since_us = None
        if self._pasted_us is None:
            reason = why_not(snapshot.screen, self._style)
            return Action.PASTE if reason is None else Result(NOT_READY, reason)
        if now_us - self._pasted_us < PROVE_US:
            return Action.WAIT
        return Result(STAGED, "draft_before_wake" if presence == "mixed" else "composer_not_proven")

    def wait_us(self, now_us: int) -> int:
        """Return how many microseconds to sleep before checking the terminal's screen again.

        The sleep is shorter just after pasting the prompt, and just before pressing Enter.
        """
        if self._entered_us is None and self._alone_since_us is not None:
            return max(0, min(POLL_US, self._alone_since_us + self._pause_us - now_us))
        is_fresh = self._pasted_us is not None and now_us - self._pasted_us < POLL_US
        return POLL_US // 10 if is_fresh else POLL_US

    def refused(self, reason: str) -> Result:
        """Build the result for a prompt that could not be submitted in the terminal, because of `reason`.

        The status is `not_ready` if nothing was typed. It is `staged` (pasted but unconfirmed) if the text
        may still be in the input box.
        """
        return Result(NOT_READY if self._pasted_us is None else STAGED, reason)

    def done(self, step: Action, now_us: int) -> None:
        """Record that the caller has carried out `step`: pasting the prompt or pressing Enter."""
        if step is Action.PASTE:
            self._pasted_us = now_us
            self._may_be_present = True
        else:
            self._entered_us = now_us
            self._enters += 1

    def _after_enter(
        self, snapshot: Snapshot, presence: Presence, since_us: int, now_us: int
    ) -> Action | Result:
        if snapshot.cooked:
            return Result(WRITTEN)
        if presence == "absent":
            self._absent_since_us = now_us if self._absent_since_us is None else self._absent_since_us
            return Result(WRITTEN) if now_us - self._absent_since_us >= GONE_US else Action.WAIT
        self._absent_since_us = None
        if self._enters < len(ENTER_PAUSES_US):
            again = presence == "alone" and not snapshot.unread and since_us >= ENTER_PAUSES_US[self._enters]
            return Action.ENTER if again else Action.WAIT
        return Result(STAGED, "enter_not_taken") if since_us >= PROVE_US else Action.WAIT
