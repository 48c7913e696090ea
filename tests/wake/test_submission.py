"""When a wake that was pasted gets its Enter."""

from __future__ import annotations

import pytest

from tessera.wake.endpoints.screen_judge import Manner, Screen, cells
from tessera.wake.limits import ENTER_PAUSES_US, LOOK_US, QUICK_ENTER_US
from tessera.wake.message_text import frame, one_line
from tessera.wake.submission import Do, Look, Submission

WAKE = "m_0123456789abcdef"
TEXT = one_line(frame(WAKE, "api", "Hello", delivery=1, repeat=False))


def composer(text: str) -> Look:
    """A prompt with this text behind it."""
    screen = Screen(rows=(cells(f"> {text}"),), cursor=(2 + len(text), 0), width=1_000)
    return Look(screen, cooked=False, unread=False)


@pytest.mark.parametrize("pause_us", [QUICK_ENTER_US, ENTER_PAUSES_US[0]])
def test_no_time_is_lost_between_looks(pause_us: int) -> None:
    """The pause counts from the moment at which the wake shows, and the next look is at its end."""
    submission = Submission(WAKE, TEXT, Manner(), pause_us=pause_us)
    assert submission.next(composer(""), 0) is Do.PASTE
    submission.done(Do.PASTE, 0)
    assert submission.next(composer(""), 0) is Do.WAIT
    now_us = shown_us = submission.wait_us(0)
    assert shown_us < LOOK_US / 2
    while (step := submission.next(composer(TEXT), now_us)) is Do.WAIT:
        now_us += 7_000  # what a look takes
        now_us += submission.wait_us(now_us)
    assert step is Do.ENTER
    assert 0 <= now_us - shown_us - pause_us < 7_000
