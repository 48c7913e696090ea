"""One attempt to hand a wake to a composer, step by step: paste it, see it stand there alone, press Enter,
see it gone. Pure: screens and instants go in, what to do comes out; each way of typing does it by its own
means.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from tessera.wake import states
from tessera.wake.endpoints import screen_judge
from tessera.wake.endpoints.screen_judge import Manner, Screen
from tessera.wake.limits import ENTER_PAUSES_US, GONE_US, LOOK_US, PROVE_US
from tessera.wake.states import Result


class Do(Enum):
    """What to do next. After `WAIT` comes another look."""

    PASTE = "paste"
    ENTER = "enter"
    WAIT = "wait"


@dataclass(frozen=True, slots=True)
class Look:
    """What is seen of a terminal at one instant."""

    screen: Screen
    cooked: bool  # whether the terminal itself reads lines for the program: then every Enter ends one
    unread: bool  # whether the program has yet to read keys


class Submission:
    """The way of one wake into a composer.

    An Enter counts once the wake has left the composer. A program may take an Enter that comes soon after a
    paste for a part of it: while the wake still stands there alone, Enter is pressed again, each time after a
    longer pause.
    """

    def __init__(
        self,
        message_id: str,
        text: str,
        manner: Manner,
        *,
        earlier: tuple[str, ...] = (),
        pause_us: int = ENTER_PAUSES_US[0],
    ) -> None:
        self._message_id, self._manner = message_id, manner
        self._pause_us = pause_us  # before the first Enter
        self._texts = (text, *earlier)
        self._may_stand = bool(earlier)  # from an earlier attempt, or since this one has pasted it
        self._pasted_us: int | None = None
        self._proven_us: int | None = None
        self._entered_us: int | None = None
        self._left_us: int | None = None  # since when the composer is seen without the wake
        self._enters = 0
        self._cooked: bool | None = None  # how the program that was found here has its keys read

    def next(self, look: Look, now_us: int) -> Do | Result:
        """What to do at this instant, or how the attempt has ended."""
        stands = screen_judge.stands(look.screen, self._manner, self._message_id, self._texts)
        if self._entered_us is not None:
            return self._after_enter(look, stands, now_us - self._entered_us, now_us)
        self._cooked = look.cooked if self._cooked is None else self._cooked
        if self._cooked != look.cooked:  # another program reads them now, and its screen may still be to come
            late = self._pasted_us is None or now_us - self._pasted_us >= PROVE_US
            self._proven_us = None
            return self.refused(screen_judge.NOT_AT_PROMPT) if late else Do.WAIT
        if stands == "alone" and self._may_stand:
            self._proven_us = now_us if self._proven_us is None else self._proven_us
            return Do.ENTER if now_us - self._proven_us >= self._pause_us else Do.WAIT
        self._proven_us = None
        if self._pasted_us is None:
            reason = screen_judge.why_not(look.screen, self._manner)
            return Do.PASTE if reason is None else Result(states.NOT_READY, reason)
        if now_us - self._pasted_us < PROVE_US:
            return Do.WAIT
        return Result(states.STAGED, "draft_before_wake" if stands == "mixed" else "composer_not_proven")

    def wait_us(self, now_us: int) -> int:
        """How long after a `WAIT` the next look is due: sooner while a paste is about to show, and never
        after the time for its Enter.
        """
        if self._entered_us is None and self._proven_us is not None:
            return max(0, min(LOOK_US, self._proven_us + self._pause_us - now_us))
        is_fresh = self._pasted_us is not None and now_us - self._pasted_us < LOOK_US
        return LOOK_US // 10 if is_fresh else LOOK_US

    def refused(self, reason: str) -> Result:
        """How an attempt ends that may not go on."""
        return Result(states.NOT_READY if self._pasted_us is None else states.STAGED, reason)

    def done(self, step: Do, now_us: int) -> None:
        """The text was pasted, or Enter was pressed."""
        if step is Do.PASTE:
            self._pasted_us, self._may_stand = now_us, True
        else:
            self._entered_us, self._enters = now_us, self._enters + 1

    def _after_enter(
        self, look: Look, stands: screen_judge.Stands, since_us: int, now_us: int
    ) -> Do | Result:
        if look.cooked:
            return Result(states.WRITTEN)
        if stands == "absent":
            self._left_us = now_us if self._left_us is None else self._left_us
            return Result(states.WRITTEN) if now_us - self._left_us >= GONE_US else Do.WAIT
        self._left_us = None
        if self._enters < len(ENTER_PAUSES_US):
            again = stands == "alone" and not look.unread and since_us >= ENTER_PAUSES_US[self._enters]
            return Do.ENTER if again else Do.WAIT
        return Result(states.STAGED, "enter_not_taken") if since_us >= PROVE_US else Do.WAIT
