"""Sanitising and framing of wake text, so that a terminal never reads it as keys or a command."""

from __future__ import annotations

import re

from hypothesis import given
from hypothesis import strategies as st

from tessera.wake.message_text import frame, head, mentioned, one_line, sanitise

KEYS = re.compile("[\x00-\x09\x0b-\x1f\x7f-\x9f\u2028\u2029\u202a-\u202e\u2066-\u2069]")
ID = "m_0123456789abcdef"
anything = st.text(st.characters(exclude_categories=[])) | st.binary().map(lambda b: b.decode("latin-1"))


@given(anything)
def test_control_characters_are_removed(text: str) -> None:
    """Sanitised text is valid UTF-8 and has no control or bidirectional characters except LF."""
    shown = sanitise(text)
    assert not KEYS.search(shown)
    shown.encode()


@given(anything, anything)
def test_frame_is_always_bracketed(sender: str, body: str) -> None:
    """A framed wake starts with `[` and ends with `]`, including in its one-line form."""
    text = frame(ID, sender, body)
    for form in (text, one_line(text)):
        assert form.startswith(head(ID))
        assert form.endswith("]")
        assert not KEYS.search(form)
    assert "\n" not in one_line(text)


@given(st.text(st.characters(categories=["L", "N", "P", "S"]), min_size=1))
def test_printable_text_stays(text: str) -> None:
    """Letters, digits, punctuation and symbols are unchanged."""
    assert sanitise(text) == text


def test_special_characters_are_replaced() -> None:
    """Line endings become LF, tabs become spaces, and control characters become visible.

    Leading and trailing blank lines are removed.
    """
    assert sanitise("\r\na\rb\u2028c\td \n\n") == "a\nb\nc    d"
    assert sanitise("\x1b[201~\x03\x00\x7f") == "\u241b[201~\u2403\u2400\u2421"
    assert sanitise("a\u202eb\u009bc\ud800") == "a\\u{202e}b\\u{009b}c\\u{d800}"
    assert sanitise("e\u0301 \U0001f469\u200d\U0001f4bb") == "e\u0301 \U0001f469\u200d\U0001f4bb"


def test_mentioned_finds_quoted_wakes() -> None:
    """Each wake quoted in a prompt is found once, and malformed ids are ignored."""
    text = f"{frame(ID, 'a', 'x')} [Tessera wake m_12] {head('m_ffffffffffffffff')}"
    assert mentioned(text) == [ID, "m_ffffffffffffffff"]
