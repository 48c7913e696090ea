"""Format user-supplied text and JSON documents for reading. The templates escape the results."""

from __future__ import annotations

import re
from typing import Final

import msgspec
from msgspec import Raw, Struct

from tessera.core.credentials.redaction import redact
from tessera.core.documents import lenient
from tessera.core.limits import OUTPUT_BYTES_MAX, SHOWN_CHARS_MAX

WHOLE_CHARS_MAX: Final = 4 * OUTPUT_BYTES_MAX  # leaves room for indentation
FIELDS_MAX: Final = 30  # a larger object is data, and stays JSON
LINE_CHARS_MAX: Final = 80  # a longer string is prose
_INDENT_CHARS_MAX: Final = 16
_CONTROLS: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")
_COLOURS: Final = re.compile(r"\x1b\[[0-9;]*m")
_STRING: Final = re.compile(r'"((?:[^"\\]++|\\u\w{4}|\\[^u])*+)("?)')  # it may be cut off


class Part(Struct, frozen=True):
    """A document, or its field `name`. The content is either plain text or JSON."""

    content: str
    is_text: bool
    name: str | None = None


class Reading(Struct, frozen=True):
    """A task's input or output, and the number of characters that were cut from its end."""

    parts: list[Part]
    omitted: int = 0


def text(content: str | None) -> str:
    """Truncate user-supplied text and replace its control characters."""
    whole = content or ""
    return _printable(whole[:SHOWN_CHARS_MAX]) + _omission(whole)


def document(raw: Raw | str | None, *, redacted: bool = False) -> str:
    """Format a JSON document with indentation, and with real line breaks in its strings."""
    if raw is None:
        return ""
    body = raw.encode() if isinstance(raw, str) else bytes(raw)
    string = lenient.decode(body, str)
    if string is not None and "\n" in string:
        return redact(text(string)) if redacted else text(string)
    whole = _indented(body)
    shown = whole[:SHOWN_CHARS_MAX]
    return _unfolded(redact(shown) if redacted else shown, redacted=redacted) + _omission(whole)


def reading(raw: Raw, *, is_whole: bool, words_field: str | None = None) -> Reading:
    """Prepare a task's input or output, without its secrets. An object that holds prose is split into fields.

    If the document has only the field `words_field`, that name is left out.
    """
    chars_max = WHOLE_CHARS_MAX if is_whole else SHOWN_CHARS_MAX
    body = bytes(raw)
    if words_field and (fields := _fields(body)).keys() == {words_field}:
        body = bytes(fields[words_field])
    if string := lenient.decode(body, str):
        return Reading([Part(prose(string[:chars_max]), is_text=True)], len(string[chars_max:]))
    whole = _indented(body)
    if len(whole) > WHOLE_CHARS_MAX:
        whole = body.decode(errors="replace")
    # Redact before splitting, because a secret is often recognised by its field's name.
    return Reading(_parts(redact(whole[:chars_max])), len(whole[chars_max:]))


def _parts(json: str) -> list[Part]:
    fields = _fields(json.encode())
    if len(fields) <= FIELDS_MAX:
        parts = [_field(name, bytes(value)) for name, value in fields.items()]
        texts = [part.content for part in parts if part.is_text]
        if any(len(parts) == 1 or "\n" in each or len(each) > LINE_CHARS_MAX for each in texts):
            return parts
    return [Part(_unfolded(json, redacted=True), is_text=False)]


def _fields(body: bytes) -> dict[str, Raw]:
    return lenient.decode(body, dict[str, Raw]) or {}


def _field(name: str, body: bytes) -> Part:
    if string := lenient.decode(body, str):
        return Part(prose(string), is_text=True, name=name)
    return Part(_unfolded(_indented(body), redacted=True), is_text=False, name=name)


def _indented(body: bytes) -> str:
    try:
        return msgspec.json.format(body, indent=2).decode()
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        return "(invalid JSON)"


def _unfolded(json: str, *, redacted: bool) -> str:
    """Show each multi-line string in indented JSON as a block between triple quotes."""

    def unfold(token: re.Match[str]) -> str:
        string = lenient.decode(f'"{token[1]}"'.encode(), str)
        if string is None or "\n" not in string:
            return token[0]
        start = token.string[:_INDENT_CHARS_MAX]
        margin = "\n" + start.removesuffix(start.lstrip())
        block = "\n" + (prose(string) if redacted else string).removesuffix("\n")
        end = f'{margin}"""' if token[2] else ""
        return '"""' + block.replace("\n", f"{margin}  ") + end

    lines = (_STRING.sub(unfold, line) if "\\n" in line else line for line in json.split("\n"))
    return _printable("\n".join(lines))


def prose(string: str) -> str:
    """Redact decoded text. JSON's escapes or a terminal's colour codes may have disguised a secret."""
    return _printable(redact(_COLOURS.sub("", string)))


def _printable(content: str) -> str:
    return _CONTROLS.sub("\ufffd", content.replace("\r\n", "\n"))


def _omission(whole: str) -> str:
    left = len(whole) - SHOWN_CHARS_MAX
    return f"\n… and {left:,} more character{'' if left == 1 else 's'}" if left > 0 else ""
