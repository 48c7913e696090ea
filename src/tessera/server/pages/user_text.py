"""Format what agents and people wrote (text, JSON and Markdown) so that it is safe to show.

Plain text and JSON are truncated and cleaned here, and escaped by the templates. Markdown becomes HTML that
can neither run nor load anything.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextvars import ContextVar
from functools import cache, lru_cache
from typing import Any, Final

import msgspec
from markdown_it import MarkdownIt
from markdown_it.token import Token
from markupsafe import Markup, escape
from msgspec import Raw, Struct

from tessera.core.documents import lenient
from tessera.core.limits import OUTPUT_BYTES_MAX, SHOWN_CHARS_MAX
from tessera.core.redaction import redact

WHOLE_CHARS_MAX: Final = 4 * OUTPUT_BYTES_MAX  # leaves room for indentation
FIELDS_MAX: Final = 30  # a larger object is data, and stays JSON
LINE_CHARS_MAX: Final = 80  # a longer string is prose
_INDENT_CHARS_MAX: Final = 16
_CONTROLS: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")
_COLOURS: Final = re.compile(r"\x1b\[[0-9;]*m")
_STRING: Final = re.compile(r'"((?:[^"\\]++|\\u\w{4}|\\[^u])*+)("?)')  # it may be cut off

# Limits on the work of parsing Markdown, which is estimated by counting markup characters ("marks").
MARKS_MAX: Final = 10_000  # per text
PAGE_MARKS_MAX: Final = 60_000
LEVELS_MAX: Final = 16  # the parser drops whatever is nested more deeply
_MARKS: Final = re.compile(r"[-\n!#$%&*+:<=>@\\\]^_`{|}~]|\d[.)]")
_BRACKET_MARKS: Final = 8  # the parser searches for the end of each `[`
_SAFE_LINK: Final = re.compile(r"https?://|mailto:", re.IGNORECASE)
_PATCH: Final = re.compile(r"^(?:diff --git |@@ -\d)", re.MULTILINE)
_LAID_OUT: Final = re.compile(r"^[ \t]+\S|\S(?:\t| {3})[ \t]*\S|\w  \w", re.MULTILINE)
_VERBATIM: Final = Markup('<pre tabindex="0">\n{}</pre>')
_marks_left: Final[ContextVar[float]] = ContextVar("marks_left", default=float("inf"))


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
        if any(len(parts) == 1 or "\n" in content or len(content) > LINE_CHARS_MAX for content in texts):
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


def markdown(content: str | None) -> Markup:
    """Return text as a block of HTML, without its secrets. Raw HTML stays text, and images become links.

    The text may also be a command's output, which Markdown would garble: a patch's signs would become
    bullets, and columns would collapse. Such text is shown as it is, and so is text that would take too long
    to parse.
    """
    source = prose(content or "")
    html = _rendered(source) if _reserve_work(source) else None
    if html is None:
        html = Markup('<pre class="whole">\n{}</pre>').format(source)
    return Markup('<div class="markdown">{}</div>').format(html)


def start_page() -> None:
    """Limit the parsing for the page that this thread renders next. Further texts are shown as they are."""
    _marks_left.set(PAGE_MARKS_MAX)


def _reserve_work(source: str) -> bool:
    """Deduct the work of parsing `source` from the page's allowance. Return False if it is too much."""
    if len(source) > SHOWN_CHARS_MAX:
        return False
    lines = source.split("\n")
    cells = len(lines) * max(line.count("|") for line in lines)  # a table's short rows are filled
    marks = len(_MARKS.findall(source)) + _BRACKET_MARKS * source.count("[") + cells // 2
    if marks > min(MARKS_MAX, _marks_left.get()):
        return False
    _marks_left.set(_marks_left.get() - marks)
    return True


@lru_cache(maxsize=128)  # a live page shows the same texts again and again
def _rendered(source: str) -> Markup | None:
    """Return the HTML of `source`, or None if all of it should be shown as it is."""
    parser = _parser()
    tokens = parser.parse(source)
    if any(
        block.level >= LEVELS_MAX or (block.children and _PATCH.search(block.content)) for block in tokens
    ):
        return None
    lines = source.split("\n")
    for index, token in enumerate(tokens):
        if token.type == "paragraph_open" and token.level == 0 and token.map:
            _keep_layout(tokens[index : index + 3], lines[slice(*token.map)])
        _restrict(token)
    return Markup(parser.renderer.render(tokens, parser.options, {}))  # noqa: S704 - the renderer escapes


def _keep_layout(paragraph: Sequence[Token], lines: list[str]) -> None:
    """Turn a paragraph into a code block if its lines are indented or aligned in columns."""
    if len(lines) > 1 and _LAID_OUT.search(content := "\n".join(lines)):
        start, inline, end = paragraph
        start.hidden = end.hidden = True
        inline.type = "code_block"
        inline.content = content


def _restrict(token: Token) -> None:
    """Keep headings out of the page's outline, and replace the inline styles that its policy forbids."""
    if token.type.startswith("heading_"):
        token.attrs = {"class": f"heading {token.tag}"} if token.nesting > 0 else {}
        token.tag = "p"
    elif style := token.attrs.pop("style", None):
        token.attrs["class"] = str(style).replace("text-align:", "align-")
    elif token.type == "table_open":
        token.attrs["tabindex"] = 0  # it scrolls


class _Parser(MarkdownIt):
    def validateLink(self, url: str) -> bool:  # noqa: N802
        return _SAFE_LINK.match(url) is not None


@cache
def _parser() -> MarkdownIt:
    parser = _Parser("js-default", {"breaks": True, "maxNesting": LEVELS_MAX + 1})
    # References and entities would hide text, or let a short text expand into a huge page.
    parser.disable(["image", "reference", "entity", "html_block", "html_inline"])
    rules = {"fence": _code, "code_block": _code, "link_open": _link}
    for name, rule in (rules | {"strong_open": _strong, "strong_close": _strong}).items():
        parser.add_render_rule(name, rule)
    return parser


def _code(_: Any, tokens: Sequence[Token], index: int, *__: Any) -> str:
    return str(_VERBATIM.format(tokens[index].content))


def _link(_: Any, tokens: Sequence[Token], index: int, *__: Any) -> str:
    """Open a link whose tooltip is its real destination."""
    url = escape(tokens[index].attrs["href"])
    return f'<a href="{url}" title="{url}" rel="noopener noreferrer nofollow">'


def _strong(_: Any, tokens: Sequence[Token], index: int, *__: Any) -> str:
    """Keep double underscores, which are far more often a name such as `__init__.py` than emphasis."""
    token = tokens[index]
    return "__" if token.markup == "__" else "<strong>" if token.nesting > 0 else "</strong>"
