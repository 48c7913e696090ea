"""Format a wake-up prompt for delivery to an agent.

Control characters are replaced, so that a terminal cannot treat them as keystrokes. The body is wrapped in a
header and a closing line, so that a body such as `/clear` is not taken for a command.
"""

from __future__ import annotations

import re
from typing import Final

_CONTROL_PICTURES: Final = {code: chr(0x2400 + code) for code in range(0x20)} | {0x7F: "\u2421"}
_LINE_BREAKS: Final = re.compile("\r\n|\r|\u0085|\u2028|\u2029|\x0b|\x0c")
# C1 controls, surrogates, and bidirectional and other invisible characters.
_HIDDEN: Final = frozenset(
    [*range(0x80, 0xA0), *range(0x202A, 0x202F), *range(0x2066, 0x206A), 0x200E, 0x200F, 0x061C, 0x200B,
     0xFEFF, 0x00AD, 0x180E, *range(0x2060, 0x2066), *range(0x206A, 0x2070), *range(0xFFF9, 0xFFFC),
     *range(0xD800, 0xE000), *range(0xE0000, 0xE0080)]
)  # fmt: skip
END_OF_LINE: Final = "\u23ce"  # Replaces a newline where only one line can be written.


def sanitise(text: str) -> str:
    """Replace control and invisible characters with visible ones that have no effect on a terminal.

    Line endings become LF, tabs become four spaces, control characters become Unicode control pictures, and
    bidirectional or invisible characters become `\\u{…}`. The result never contains ESC, CR, NUL, C1 or DEL.
    """
    text = _LINE_BREAKS.sub("\n", text).replace("\t", "    ")
    escaped = "".join(char if char == "\n" else _escape(char) for char in text)
    return "\n".join(line.rstrip() for line in escaped.strip("\n").split("\n"))


def _escape(char: str) -> str:
    code = ord(char)
    if code in _CONTROL_PICTURES:
        return _CONTROL_PICTURES[code]
    return f"\\u{{{code:04x}}}" if code in _HIDDEN else char


def head(message_id: str) -> str:
    """Return the prefix that every delivery of this wake-up prompt starts with.

    The prefix identifies the prompt on a screen or in a transcript.
    """
    return f"[Tessera wake {message_id}"


def end(message_id: str) -> str:
    """Return a wake-up prompt's closing line, which tells the agent how to acknowledge it."""
    return f"[end of {message_id}; acknowledge once: tessera wake ack {message_id}]"


def frame(
    message_id: str, sender: str, body: str, *, delivery: int = 1, repeat: bool = False, asks: bool = True
) -> str:
    """Return the text to deliver for a wake-up prompt: a header line, the body and a closing line.

    The text starts with `[` and ends with `]`, so that the agent program does not run it as a command or open
    an autocomplete menu.

    If `repeat` is True, the header shows the attempt number `delivery`, and a pointer to the first delivery
    replaces the body. If `asks` is False, the closing line does not ask for an acknowledgement.
    """
    label = f", delivery {delivery}: a repeat of the same message" if repeat else ""
    content = f"The text is in the first delivery, and in: tessera wake show {message_id}" if repeat else body
    closing = end(message_id) if asks else f"[end of {message_id}]"
    return f"{head(message_id)} from {sanitise(sender)[:100]}{label}]\n{sanitise(content)}\n{closing}"


def one_line(text: str) -> str:
    """Join `text` into one line, for applications that submit their input on every newline."""
    return text.replace("\n", f" {END_OF_LINE} ")


_MENTIONED: Final = re.compile(r"\[Tessera wake (m_[0-9a-f]{16})\b")


def mentioned(text: str) -> list[str]:
    """Return the ids in any `[Tessera wake ID ...]` headers in `text`, in order, without duplicates."""
    return list(dict.fromkeys(_MENTIONED.findall(text)))
