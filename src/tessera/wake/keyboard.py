"""The terminal that `tessera wake run` owns, between its user, its application and wakes: whether a wake may
go in, and how far it has come. Bytes and instants go in, bytes and words come out.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, TypeVar

from tessera.wake import states
from tessera.wake.endpoints import screen_judge
from tessera.wake.endpoints.screen_judge import Manner
from tessera.wake.foreground import Discipline
from tessera.wake.limits import HOLD_US, LOOK_US, QUIET_SECONDS, SECOND_MS
from tessera.wake.message_text import one_line
from tessera.wake.states import Result
from tessera.wake.submission import Do, Look, Submission
from tessera.wake.terminal_screen import Display

# What a terminal says and nobody types: answers to an application's questions, the focus, the mouse.
_UNTYPED: Final = re.compile(
    rb"(?:\x1b\[[?>=][\d;$]*[a-zA-Z]|\x1b\[\d+;\d+R|\x1b\[[\d;]+t|\x1b\[0n|\x1b\[[IO]|\x1b\[<[\d;]+[mM]"
    rb"|\x1b[P\]_^][^\x07\x1b]*(?:\x07|\x1b\\))+"
)
Value = TypeVar("Value")
REMEMBERED_MAX: Final = 64  # wakes; far more than one terminal is asked for while an attempt runs out
QUIET_US: Final = QUIET_SECONDS * 1_000_000


@dataclass
class Injection:
    """One wake on its way into the terminal."""

    message_id: str
    lease_id: str
    text: str
    submission: Submission
    end_us: int  # no key is pressed later
    look_us: int  # not before this instant
    checked: bool = False  # whether the processes were looked at since the last key


@dataclass(frozen=True, slots=True)
class Ended:
    """What came of a wake."""

    lease_id: str
    outcome: str
    reason: str | None = None


class Keyboard:
    """One terminal. `front` says why its processes forbid to type, `discipline` how it treats keys, `behind`
    whether the application has written more than the display has.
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
        self._display, self._front, self._discipline, self._behind = display, front, discipline, behind
        self._plain = plain
        self._manner = Manner(promptless=plain, lines=plain, shell=allow_shell)
        self._held = b""  # the user's keys while a wake is typed
        self._held_us = 0
        self._last_key_us: int | None = None
        self._typed: dict[str, tuple[str, ...]] = {}  # the last wakes that were typed, each with its texts
        self._written: dict[str, str] = {}  # those that were seen to be taken, each with its last text

    def keys(self, data: bytes, now_us: int) -> bytes:
        """The user's terminal has sent something; what of it to hand to the application now."""
        if _UNTYPED.fullmatch(data):
            return data
        self._last_key_us = now_us
        if self.injection is None:
            return data
        self._held_us = self._held_us if self._held else now_us
        self._held += data
        return b""

    def release(self) -> bytes:
        """The keys that were held while a wake was typed."""
        held, self._held = self._held, b""
        return held

    def why_not(self, message_id: str, now_us: int) -> str | None:
        """None, or why this wake may not be typed now."""
        if self.injection is not None:
            return "another_wake"
        if self._last_key_us is not None and now_us - self._last_key_us < QUIET_US:
            return states.USER_TYPING
        if (reason := self._front()) is not None:
            return reason
        line = self._discipline()
        if not self._plain and (line.cooked or line.echoes):
            return "line_mode"
        if not self._plain and not self._display.bracketed:
            return "no_bracketed_paste"
        screen = self._display.screen()
        typed = self._typed.get(message_id)
        if typed and screen_judge.stands(screen, self._manner, message_id, typed) == "alone":
            return None
        return screen_judge.why_not(screen, self._manner)

    def begin(self, message_id: str, lease_id: str, text: str, within_ms: int, now_us: int) -> Ended | None:
        """Start to type a wake, or why not. One that was taken is not typed again: the service asks anew if
        it did not hear so. A repeat is another text, and is typed.
        """
        if self._written.get(message_id) == text:
            return Ended(lease_id, states.WRITTEN)
        if (reason := self.why_not(message_id, now_us)) is not None:
            return Ended(lease_id, states.NOT_READY, reason)
        submission = Submission(message_id, text, self._manner, earlier=self._typed.get(message_id, ()))
        end_us = now_us + within_ms * SECOND_MS
        self.injection = Injection(message_id, lease_id, text, submission, end_us, now_us)
        return None

    def step(self, now_us: int, *, flushed: bool) -> bytes | Ended | None:
        """Go on with a wake: bytes to write, its end, or nothing yet. `flushed`: all bytes so far have
        gone.
        """
        injection = self.injection
        if injection is None:
            return None
        if now_us >= injection.end_us:
            return self._end(injection, injection.submission.refused("write_timeout"))
        if self._held and now_us - self._held_us >= HOLD_US:
            return self._end(injection, injection.submission.refused(states.USER_TYPING))
        if not flushed or now_us < injection.look_us:
            return None
        line = self._discipline()
        step = injection.submission.next(Look(self._display.screen(), line.cooked, line.unread), now_us)
        injection.look_us = now_us + LOOK_US
        if isinstance(step, Result):
            return self._end(injection, step)
        if step is Do.WAIT:
            return None
        if not injection.checked:  # first the processes, for that takes a while; then the screen again
            if (reason := self._front()) is not None:
                return self._end(injection, injection.submission.refused(reason))
            injection.checked, injection.look_us = True, now_us
            return None
        if self._behind():
            injection.look_us = now_us
            return None
        injection.checked = False
        injection.submission.done(step, now_us)
        if step is Do.ENTER:
            return b"\r"
        texts = (*self._typed.get(injection.message_id, ()), injection.text)
        _remember(self._typed, injection.message_id, texts)
        if self._display.bracketed:
            return b"\x1b[200~" + injection.text.encode() + b"\x1b[201~"
        return one_line(injection.text).encode()

    def _end(self, injection: Injection, result: Result) -> Ended:
        self.injection = None
        if result.outcome == states.WRITTEN:
            _remember(self._written, injection.message_id, injection.text)
        return Ended(injection.lease_id, result.outcome, result.reason)


def _remember(memory: dict[str, Value], message_id: str, value: Value) -> None:
    memory.pop(message_id, None)
    memory[message_id] = value
    if len(memory) > REMEMBERED_MAX:
        del memory[next(iter(memory))]
