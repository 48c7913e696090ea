"""The state machine for typing a wake-up prompt into an agent's input box in a terminal.

An attempt pastes the text, verifies that the box contains nothing else, presses Enter, and verifies that the
text is gone. It performs no I/O: the caller supplies screens and timestamps and carries out each step.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from tessera.wake.limits import ENTER_PAUSES_US, GONE_US, POLL_US, PROVE_US
from tessera.wake.states import NOT_READY, STAGED, WRITTEN, Result
from tessera.wake.terminals import input_box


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

    screen: input_box.Screen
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
        style: input_box.PromptStyle,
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
        self._proven_us: int | None = None
        self._entered_us: int | None = None
        self._left_us: int | None = None  # When the wake disappeared from the input box.
        self._enters = 0
        self._cooked: bool | None = None  # The terminal's mode at the first snapshot.

    def next(self, snapshot: Snapshot, now_us: int) -> Action | Result:
        """Return the next action, or the result if the attempt has ended."""
        presence = input_box.presence_of(snapshot.screen, self._style, self._message_id, self._texts)
        if self._entered_us is not None:
            return self._after_enter(snapshot, presence, now_us - self._entered_us, now_us)
        self._cooked = snapshot.cooked if self._cooked is None else self._cooked
        if self._cooked != snapshot.cooked:
            # Another program took over and may not have drawn its screen yet.
            late = self._pasted_us is None or now_us - self._pasted_us >= PROVE_US
            self._proven_us = None
            return self.refused(input_box.NOT_AT_PROMPT) if late else Action.WAIT
        if presence == "alone" and self._may_be_present:
            self._proven_us = now_us if self._proven_us is None else self._proven_us
            return Action.ENTER if now_us - self._proven_us >= self._pause_us else Action.WAIT
        self._proven_us = None
        if self._pasted_us is None:
            reason = input_box.why_not(snapshot.screen, self._style)
            return Action.PASTE if reason is None else Result(NOT_READY, reason)
        if now_us - self._pasted_us < PROVE_US:
            return Action.WAIT
        return Result(STAGED, "draft_before_wake" if presence == "mixed" else "composer_not_proven")

    def wait_us(self, now_us: int) -> int:
        """Return how many microseconds to sleep before checking the terminal's screen again.

        The sleep is shorter just after pasting the prompt, and just before pressing Enter.
        """
        if self._entered_us is None and self._proven_us is not None:
            return max(0, min(POLL_US, self._proven_us + self._pause_us - now_us))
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
            self._enters = self._enters + 1

    def _after_enter(
        self, snapshot: Snapshot, presence: input_box.Presence, since_us: int, now_us: int
    ) -> Action | Result:
        if snapshot.cooked:
            return Result(WRITTEN)
        if presence == "absent":
            self._left_us = now_us if self._left_us is None else self._left_us
            return Result(WRITTEN) if now_us - self._left_us >= GONE_US else Action.WAIT
        self._left_us = None
        if self._enters < len(ENTER_PAUSES_US):
            again = presence == "alone" and not snapshot.unread and since_us >= ENTER_PAUSES_US[self._enters]
            return Action.ENTER if again else Action.WAIT
        return Result(STAGED, "enter_not_taken") if since_us >= PROVE_US else Action.WAIT
