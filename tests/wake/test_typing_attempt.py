"""Timing of the Enter key after a wake is pasted."""

from __future__ import annotations

import pytest

from tessera.wake.limits import ENTER_PAUSES_US, POLL_US, QUICK_ENTER_US
from tessera.wake.message_text import frame, one_line
from tessera.wake.terminals.input_box import Action, PromptStyle, Screen, Snapshot, TypingAttempt, cells

WAKE = "m_0123456789abcdef"
TEXT = one_line(frame(WAKE, "api", "Hello", delivery=1, repeat=False))


def composer(text: str) -> Snapshot:
    """Return a snapshot of a prompt followed by `text`."""
    screen = Screen(rows=(cells(f"> {text}"),), cursor=(2 + len(text), 0), width=1_000)
    return Snapshot(screen, cooked=False, unread=False)


@pytest.mark.parametrize("pause_us", [QUICK_ENTER_US, ENTER_PAUSES_US[0]])
def test_polling_adds_no_delay(pause_us: int) -> None:
    """The pause starts when the wake appears on screen, and the next poll is at its end."""
    submission = TypingAttempt(WAKE, TEXT, PromptStyle(), pause_us=pause_us)
    assert submission.next(composer(""), 0) is Action.PASTE
    submission.done(Action.PASTE, 0)
    assert submission.next(composer(""), 0) is Action.WAIT
    now_us = shown_us = submission.wait_us(0)
    assert shown_us < POLL_US / 2
    while (step := submission.next(composer(TEXT), now_us)) is Action.WAIT:
        now_us += 7_000  # the duration of one poll
        now_us += submission.wait_us(now_us)
    assert step is Action.ENTER
    assert 0 <= now_us - shown_us - pause_us < 7_000
