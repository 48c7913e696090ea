"""Remove terminal escape sequences from text that programs and users wrote."""

from __future__ import annotations

import re
from typing import Final

# The grammar is ECMA-48's. No repetition can consume an ESC, so matching takes linear time.
_CONTROL_SEQUENCE: Final = r"\x1b\[[0-?]*+[ -/]*+(?:[@-~]|\Z)"  # colors and cursor movement
_CONTROL_STRING: Final = r"\x1b[\]PX^_][^\x07\x1b\n]*+(?:\x07|\x1b\\|\Z)"  # window titles and hyperlinks
_SHORT_SEQUENCE: Final = r"\x1b[ -/]*+[0-~]"  # such as a character set selection
_ESCAPES: Final = re.compile(f"{_CONTROL_SEQUENCE}|{_CONTROL_STRING}|{_SHORT_SEQUENCE}")
_STYLES: Final = re.compile(r"\x1b\[[0-9;:]*+[mK]|\x1b\(B")
_CONTROLS: Final = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


def strip_escapes(text: str) -> str:
    """Remove terminal escape sequences, including an incomplete sequence at the end of the text."""
    return _ESCAPES.sub("", text) if "\x1b" in text else text


def reveal_controls(text: str) -> str:
    """Remove color codes, and replace other control and text-direction characters with visible escapes.

    Use this for text that a person must approve. `strip_escapes` is unsuitable there, because it would hide
    any text inside an escape sequence.
    """
    return escape_controls(_STYLES.sub("", text))


def escape_controls(text: str) -> str:
    """Replace control and text-direction characters with visible escapes. Keep tabs and line breaks."""
    return _CONTROLS.sub(lambda found: found[0].encode("unicode_escape").decode(), text.replace("\r\n", "\n"))


def escape_in_json(line: str) -> str:
    """Escape the control and text-direction characters that JSON allows, without changing its value."""
    return _CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", line)
