"""Decide when `tessera wake run` may type a wake-up prompt without disturbing the user's typing.

This module performs no I/O. The caller passes in keystrokes and the time, and gets back the bytes to send to
the agent and the result of each delivery. `Display` tracks the agent's screen with asciinema's terminal
emulator.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, TypeVar

from tessera.core.system.install_hints import HOW_TO_GET_PYAVT
from tessera.wake import states
from tessera.wake.errors import MissingCapability
from tessera.wake.limits import HOLD_US, POLL_US, QUIET_SECONDS, SECOND_MS
from tessera.wake.message_text import one_line
from tessera.wake.terminals import input_box
from tessera.wake.terminals.foreground import Discipline
from tessera.wake.terminals.input_box import Action, Cell, Screen, Snapshot, TypingAttempt

if TYPE_CHECKING:
    import avt

# Input that the terminal generates itself: query responses, focus events and mouse events.
_TERMINAL_REPORTS: Final = re.compile(
    rb"(?:\x1b\[[?>=][\d;$]*[a-zA-Z]|\x1b\[\d+;\d+R|\x1b\[[\d;]+t|\x1b\[0n|\x1b\[[IO]|\x1b\[<[\d;]+[mM]"
    rb"|\x1b[P\]_^][^\x07\x1b]*(?:\x07|\x1b\\))+"
)
Value = TypeVar("Value")
REMEMBERED_MAX: Final = 64  # Far more wakes than a terminal can receive during one lease.
QUIET_US: Final = QUIET_SECONDS * 1_000_000
_BRACKETED_PASTE_SWITCH: Final = re.compile(r"\x1b\[\?(?:\d+;)*2004(?:;\d+)*([hl])")
_PARTIAL_ESCAPE: Final = re.compile(r"\x1b(?:\[[?;\d]*)?$")  # An incomplete escape sequence.
_NARROWEST: Final = 2  # The emulator fails on wide characters in a single column.
_EMPTY: Final = Cell(" ")


@dataclass
class Injection:
    """A wake-up prompt that is being typed into the agent's terminal."""

    message_id: str
    lease_id: str
    text: str
    attempt: TypingAttempt
    end_us: int  # No key is pressed after this time.
    poll_us: int  # Time of the next screen check.
    checked: bool = False  # The foreground processes were checked since the last key.


@dataclass(frozen=True, slots=True)
class Ended:
    """The outcome of an attempt to type a wake-up prompt into the agent's terminal."""

    lease_id: str
    outcome: str
    reason: str | None = None


class Keyboard:
    """Types wake-up prompts into an agent's terminal without mixing them with the user's typing.

    Args:
        display: An emulation of the terminal's screen.
        front: A callback that checks the foreground process. It returns why typing is unsafe, or None.
        discipline: A callback that returns the terminal's line discipline (its input mode).
        behind: A callback that returns True if `display` lags behind the agent's output.
    """

    def __init__(
        self,
        display: Display,
        *,
        plain: bool = False,
        allow_shell: bool = False,
        front: Callable[[], str | None] = lambda: None,
        discipline: Callable[[], Discipline] = Discipline,
        behind: Callable[[], bool] = lambda: False,
    ) -> None:
        self.injection: Injection | None = None
        self._display = display
        self._front = front
        self._discipline = discipline
        self._behind = behind
        self._plain = plain
        self._style = input_box.PromptStyle(promptless=plain, lines=plain, shell=allow_shell)
        self._held = b""  # The user's keystrokes, buffered while a wake is typed.
        self._held_since_us = 0
        self._last_key_us: int | None = None
        self._typed: dict[str, tuple[str, ...]] = {}  # Recently typed wakes -> all their texts.
        self._written: dict[str, str] = {}  # Recently submitted wakes -> their last text.

    def keys(self, data: bytes, now_us: int) -> bytes:
        """Return the user's keystrokes to forward to the agent.

        While Tessera is typing a prompt, keystrokes are held back instead, until `release()` is called.
        """
        if _TERMINAL_REPORTS.fullmatch(data):
            return data
        self._last_key_us = now_us
        if self.injection is None:
            return data
        if not self._held:
            self._held_since_us = now_us
        self._held += data
        return b""

    def release(self) -> bytes:
        """Return and clear the user's keystrokes that were held back while Tessera was typing."""
        held, self._held = self._held, b""
        return held

    def why_not(self, message_id: str, now_us: int) -> str | None:
        """Return why a wake-up prompt cannot be typed into the terminal now, or None if it can."""
        if self.injection is not None:
            return "another_wake"
        if self._last_key_us is not None and now_us - self._last_key_us < QUIET_US:
            return states.USER_TYPING
        reason = self._front()
        if reason is not None:
            return reason
        mode = self._discipline()
        if not self._plain and (mode.cooked or mode.echoes):
            return "line_mode"
        if not self._plain and not self._display.bracketed:
            return "no_bracketed_paste"
        screen = self._display.screen()
        typed = self._typed.get(message_id)
        if typed and input_box.presence_of(screen, self._style, message_id, typed) == "alone":
            return None
        return input_box.why_not(screen, self._style)

    def begin(self, message_id: str, lease_id: str, text: str, within_ms: int, now_us: int) -> Ended | None:
        """Start typing a wake-up prompt into the terminal, and return None.

        Return an `Ended` result instead, without typing, in two cases:

        - `not_ready`: the terminal cannot take the prompt now.
        - `written`: this prompt was already submitted with the same `text`.
        """
        if self._written.get(message_id) == text:
            return Ended(lease_id, states.WRITTEN)
        reason = self.why_not(message_id, now_us)
        if reason is not None:
            return Ended(lease_id, states.NOT_READY, reason)
        attempt = TypingAttempt(message_id, text, self._style, earlier=self._typed.get(message_id, ()))
        end_us = now_us + within_ms * SECOND_MS
        self.injection = Injection(message_id, lease_id, text, attempt, end_us, now_us)
        return None

    def step(self, now_us: int, *, flushed: bool) -> bytes | Ended | None:
        """Take the next step in typing the current wake-up prompt into the terminal.

        Return bytes for the caller to write, `Ended` when typing is over, or None if there is nothing to do
        yet.

        `flushed` is True if all earlier bytes have been written.
        """
        injection = self.injection
        if injection is None:
            return None
        if now_us >= injection.end_us:
            return self._end(injection, injection.attempt.refused("write_timeout"))
        if self._held and now_us - self._held_since_us >= HOLD_US:
            return self._end(injection, injection.attempt.refused(states.USER_TYPING))
        if not flushed or now_us < injection.poll_us:
            return None
        mode = self._discipline()
        step = injection.attempt.next(Snapshot(self._display.screen(), mode.cooked, mode.unread), now_us)
        injection.poll_us = now_us + POLL_US
        if isinstance(step, states.Result):
            return self._end(injection, step)
        if step is Action.WAIT:
            return None
        if not injection.checked:  # The process check is slow, so run it first and then recheck the screen.
            reason = self._front()
            if reason is not None:
                return self._end(injection, injection.attempt.refused(reason))
            injection.checked = True
            injection.poll_us = now_us
            return None
        if self._behind():
            injection.poll_us = now_us
            return None
        injection.checked = False
        injection.attempt.done(step, now_us)
        if step is Action.ENTER:
            return b"\r"
        texts = (*self._typed.get(injection.message_id, ()), injection.text)
        _remember(self._typed, injection.message_id, texts)
        if self._display.bracketed:
            return b"\x1b[200~" + injection.text.encode() + b"\x1b[201~"
        return one_line(injection.text).encode()

    def _end(self, injection: Injection, result: states.Result) -> Ended:
        self.injection = None
        if result.outcome == states.WRITTEN:
            _remember(self._written, injection.message_id, injection.text)
        return Ended(injection.lease_id, result.outcome, result.reason)


def _remember(memory: dict[str, Value], message_id: str, value: Value) -> None:
    """Store a value as the newest entry, and drop the oldest if there are too many."""
    memory.pop(message_id, None)
    memory[message_id] = value
    if len(memory) > REMEMBERED_MAX:
        del memory[next(iter(memory))]


class Display:
    """An emulated terminal display that shows an application's output as its user sees it."""

    def __init__(self, columns: int = 80, rows: int = 24) -> None:
        """Create an empty display. Raise `MissingCapability` if the emulator is not installed."""
        try:
            import avt
        except ImportError:
            raise MissingCapability(
                "`tessera wake run` needs the terminal emulator pyavt, which is installed automatically only "
                f"up to Python 3.14. Install Tessera on Python 3.14, or {HOW_TO_GET_PYAVT} "
                "(this may need Rust)."
            ) from None
        self.bracketed = False  # The application has enabled bracketed paste.
        self._size = max(columns, _NARROWEST), max(rows, 1)
        self._terminal = avt.Vt(*self._size, 0)
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._partial = ""
        self._screen: Screen | None = None

    def resize(self, columns: int, rows: int) -> None:
        """Set the window size."""
        size = max(columns, _NARROWEST), max(rows, 1)
        if size != self._size:
            self._size = size
            self._screen = None
            self._terminal.resize(*size)

    def feed(self, data: bytes) -> None:
        """Process output from the application."""
        text = self._decoder.decode(data)
        for setting in _BRACKETED_PASTE_SWITCH.findall(self._partial + text):
            self.bracketed = setting == "h"
        partial = _PARTIAL_ESCAPE.search(text)
        self._partial = partial[0] if partial else ""
        self._terminal.feed_str(text)
        self._screen = None

    def screen(self) -> Screen:
        """Return the current screen."""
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
