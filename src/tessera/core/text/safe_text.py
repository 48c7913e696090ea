"""Make untrusted text safe to display: escape it, shorten it, and remove terminal escape sequences."""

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


def visible(text: str) -> str:
    """Escape control, bidirectional and other unprintable characters, except newlines.

    A zero-width joiner is kept inside an emoji, and so are the joiners in Persian and Indic words.
    """
    if text.isprintable():
        return text
    return "".join(
        char
        if char.isprintable() or char == "\n" or _joins_emoji(text, at) or _shapes_word(text, at)
        else char.encode("unicode_escape").decode()
        for at, char in enumerate(text)
    )


def _joins_emoji(text: str, at: int) -> bool:
    around = text[at - 1 : at] + text[at + 1 : at + 2] if text[at] == "\u200d" else ""
    return len(around) == 2 and all(
        "\u2600" <= char <= "\u2bff" or char == "\ufe0f" or "\U0001f300" <= char <= "\U0001faff"
        for char in around
    )


def _shapes_word(text: str, at: int) -> bool:
    return text[at] in "\u200c\u200d" and "\u0620" <= text[at - 1 : at] <= "\u0dff"


def one_line(text: str) -> str:
    """Collapse text to one printable line."""
    return visible(" ".join(text.split()))


def shortened(text: str, width: int) -> str:
    """Collapse text to one printable line of at most `width` characters."""
    line = one_line(text)
    return line if len(line) <= width else line[: width - 1] + "…"


def last_lines(text: str, chars: int) -> str:
    """Return the last whole lines of `text` that fit in `chars` characters.

    If anything was cut, the result starts with "[earlier output omitted]". If even the last line is too long,
    only the end of that line is kept.
    """
    if len(text) <= chars:
        return text
    lines = text[-chars - 1 :].partition("\n")[2]
    return f"[earlier output omitted]\n{lines if lines.strip() else f'…{text[-chars:]}'}"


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
    return _CONTROLS.sub(lambda match: match[0].encode("unicode_escape").decode(), text.replace("\r\n", "\n"))


def escape_in_json(line: str) -> str:
    """Escape the control and text-direction characters that JSON allows, without changing its value."""
    return _CONTROLS.sub(lambda match: f"\\u{ord(match[0]):04x}", line)
