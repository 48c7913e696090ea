"""Extract a title and plain text from Markdown, text or JSON, for the search index.

Any bytes are accepted. Binary content produces no text.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

import msgspec

from tessera.core.limits import NOUN_TEXT_BYTES_MAX
from tessera.core.text.safe_text import strip_escapes
from tessera.core.text.text_decoding import encoding_of

TITLE_BYTES_MAX: Final = 120
_SNIFFED_BYTES: Final = 32 << 10  # the start of a file decides whether it is text
_TITLES: Final = ("title", "name", "subject", "headline", "trigger", "question", "summary", "description")
_DAMAGED_MAX: Final = 20  # content is binary if more than 1 in 20 characters fail to decode
_INVISIBLE = re.compile(
    "[\x00-\x08\x0e-\x1f\x7f-\x9f\u200b\u200e\u200f\u202a-\u202e\u2060-\u2069\ufeff\ufffd]+"
)
_RULE = re.compile(r"^[\s|:*_=~`#>+-]*(?:```\w*|~~~\w*)?$")  # horizontal rules, table borders and code fences
_LINE_PREFIX = re.compile(r"^\s*(?:#{1,6}\s+|>\s?|[-*+]\s+(?:\[[ xX]\]\s+)?|\d{1,3}[.)]\s+)+")
# Repetitions are bounded, because a long run of opening brackets would otherwise take quadratic time.
_MARKUP = re.compile(
    r"`(?P<code>[^`\n]{1,300})`"
    r"|!?\[(?P<label>[^\[\]\n]{0,300})\]\((?P<target>[^()\n]{0,300})\)"
    r"|(?P<tag><!--[^\n]{0,300}?-->|(?<!\w)<[a-zA-Z][^<>\n]{0,300}>)"
    r"|</[a-zA-Z]{1,20}>|\*\*|\b__|__\b|`"
)
_FENCE = re.compile(r"\s*(?:```[^`]*|~~~.*)$")
_CHARSET = re.compile(r";\s*charset\s*=\s*[\"']?([A-Za-z0-9_.:-]{1,40})", re.IGNORECASE)
# Prefixes of Python's codec names for real character sets. UTF-8 is the default and is not listed.
_CHARSETS: Final = (
    "big5", "cp", "euc", "gb", "hz", "iso", "johab", "koi8", "mac", "ptcp", "shift_jis", "tis", "utf-16",
    "utf-32",
)  # fmt: skip
_HEADING = re.compile(r"^#{1,6}\s+\S")
_FRONT_MATTER = re.compile(r"\A---[ \t]*\r?\n(.*?)\n(?:---|\.\.\.)[ \t]*(?:\r?\n|\Z)", re.DOTALL)


class ExtractedText(msgspec.Struct, frozen=True):
    """The title and plain text extracted from a document. `is_cut` is True if the text lacks its middle."""

    title: str
    text: str
    is_cut: bool = False


def of_value(value: Any, key: str, bytes_max: int = NOUN_TEXT_BYTES_MAX) -> ExtractedText:
    """Extract text from a JSON value, with one `name: value` line for each scalar."""
    title = ""
    if isinstance(value, dict):
        words = (value.get(name) for name in _TITLES)
        title = next((word for word in words if isinstance(word, str) and word.strip()), "")
        # the title fits, so do not repeat it in the text
        if title and len(title.encode()) <= TITLE_BYTES_MAX:
            name = next(name for name in _TITLES if value.get(name) == title)
            value = {other: item for other, item in value.items() if other != name}
    elif isinstance(value, str):
        return _of_text(value, key, bytes_max)
    text = "\n".join(_leading(_lines_of(value), bytes_max))
    if len(text) > bytes_max:
        last = _leading(_lines_of(value, backwards=True), bytes_max // 2)
        text = "\n".join([text, *reversed(last)])
    kept = ends(text, bytes_max)
    return _assemble(title, map(line, kept.splitlines()), key, is_cut=kept != text)


def of_bytes(data: bytes, whole: bool, content_type: str, key: str) -> ExtractedText:
    """Extract text from a file, or from parts of it. `whole` is True if `data` is the entire file.

    For binary content, the text is empty and the title is `key`.
    """
    text = _decoded(data, whole, content_type)
    if not text:
        return _assemble("", (), key)
    kind = content_type.partition(";")[0].strip().lower()
    looks_like_json = kind.endswith("json") or key.endswith(".json") or text.lstrip()[:1] in ("{", "[")
    if whole and looks_like_json:
        try:
            return of_value(msgspec.json.decode(text), key)
        except (msgspec.MsgspecError, RecursionError, ValueError):
            pass  # not valid JSON, so treat it as plain text
    if kind == "text/markdown" or key.endswith((".md", ".markdown")):
        return _of_markdown(ends(text, NOUN_TEXT_BYTES_MAX), key)
    return _of_text(text, key)


def cut(text: str, bytes_max: int) -> str:
    """Truncate text to at most `bytes_max` bytes of UTF-8, without splitting a character."""
    if text.isascii() or len(text) * 4 <= bytes_max:
        return text[:bytes_max]
    return text.encode()[:bytes_max].decode(errors="ignore")


def ends(text: str, bytes_max: int) -> str:
    """Shorten text to at most `bytes_max` bytes by replacing its middle with a line break."""
    data = text.encode()
    if len(data) <= bytes_max:
        return text
    half = bytes_max // 2
    return (data[:half] + b"\n" + data[1 - half :]).decode(errors="ignore")


def line(text: str) -> str:
    """Collapse text to one line, removing escape sequences and invisible characters."""
    if not text.isprintable() or "\ufffd" in text:  # this check is ten times faster than the pattern
        text = _INVISIBLE.sub(" ", strip_escapes(text))
    elif "  " not in text:  # the space is the only printable whitespace
        return text.strip()
    return " ".join(text.split())


def _decoded(data: bytes, whole: bool, content_type: str) -> str:
    """Decode bytes as text, tolerating occasional errors. Return an empty string for binary content."""
    charset = _declared_charset(content_type)
    if charset is not None:
        return _unless_binary(data.decode(charset, errors="replace"))
    encoding = encoding_of(data)
    # without a byte order mark, zero bytes mean binary
    if b"\x00" in data[:_SNIFFED_BYTES] and encoding not in ("utf-16", "utf-32"):
        return ""
    decoder = codecs.getincrementaldecoder(encoding)(errors="replace")
    return _unless_binary(decoder.decode(data, final=whole))


def _declared_charset(content_type: str) -> str | None:
    """Return the character set that a media type declares, or None if it is missing, unknown or UTF-8."""
    match = _CHARSET.search(content_type)
    try:
        name = None if match is None else codecs.lookup(match[1]).name
    except LookupError:
        return None
    return name if name is not None and name.startswith(_CHARSETS) else None


def _unless_binary(text: str) -> str:
    start = text[:_SNIFFED_BYTES]
    return "" if start.count("\ufffd") * _DAMAGED_MAX > len(start) else text


def _of_text(text: str, key: str, bytes_max: int = NOUN_TEXT_BYTES_MAX) -> ExtractedText:
    kept = ends(text, bytes_max)
    lines = [cleaned for raw in kept.splitlines() if (cleaned := line(raw)) and not _RULE.match(cleaned)]
    title = lines[0] if lines else ""
    fits = len(title.encode()) <= TITLE_BYTES_MAX
    return _assemble(title, lines[1:] if fits else lines, key, is_cut=kept != text)


def _of_markdown(text: str, key: str) -> ExtractedText:
    """Extract text from Markdown, taking the title from the front matter or else the first heading.

    Code is kept as it is. The front matter, link targets and HTML go at the end of the extracted text, so
    that they can be found but do not clutter previews.
    """
    front = _FRONT_MATTER.match(text)
    metadata = [line(raw) for raw in front[1].splitlines()] if front else []
    title = next(
        (
            cleaned.partition(":")[2].strip(" \"'")
            for cleaned in metadata
            if cleaned.startswith(("title:", "name:"))
        ),
        "",
    )

    def visible(markup: re.Match[str]) -> str:
        metadata.append(line(markup["target"] or markup["tag"] or ""))
        return markup["code"] or _MARKUP.sub(visible, markup["label"] or "")

    lines = []
    in_code = False
    for raw in (text[front.end() :] if front else text).splitlines():
        if _FENCE.match(raw):
            in_code = not in_code
        if _RULE.match(raw):
            continue
        cleaned = line(raw if in_code else _MARKUP.sub(visible, _LINE_PREFIX.sub("", raw)))
        if not title and not in_code and _HEADING.match(raw):
            title = cleaned
            if len(title.encode()) <= TITLE_BYTES_MAX:
                continue
        if cleaned:
            lines.append(cleaned)
    return _assemble(title or (lines[0] if lines else ""), [*lines, *metadata], key)


def _lines_of(value: Any, *, backwards: bool = False) -> Iterator[str]:
    """Yield a `name: value` line for each scalar in a JSON value, and `name:` for objects and nulls."""
    stack: list[tuple[str, Any]] = [("", value)]
    while stack:
        name, node = stack.pop()
        if isinstance(node, dict):
            members = [(name, None), *node.items()]
            stack.extend(members if backwards else reversed(members))
        elif isinstance(node, list):
            stack.extend((name, inner) for inner in (node if backwards else reversed(node)))
        elif node is not None and node != "":
            word = str(node).lower() if isinstance(node, bool) else str(node)
            yield f"{name}: {word}" if name else word
        elif name:
            yield f"{name}:"


def _leading(lines: Iterable[str], chars: int) -> list[str]:
    """Take lines until, when joined, they have more than `chars` characters."""
    taken = []
    for text_line in lines:
        taken.append(text_line)
        if len(text_line) > chars:
            break
        chars -= len(text_line) + 1
    return taken


def _assemble(title: str, lines: Iterable[str], key: str, *, is_cut: bool = False) -> ExtractedText:
    title = cut(line(title[: 4 * TITLE_BYTES_MAX]), TITLE_BYTES_MAX)
    return ExtractedText(title or key, "\n".join(filter(None, lines)), is_cut)
