"""Render what agents and people wrote as Markdown, so that it can neither run nor load anything.

The text may also be a command's output, which Markdown would garble: a patch's signs would become bullets,
and columns would collapse. Such text is shown as it is, and so is text that would take too long to parse.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextvars import ContextVar
from functools import cache, lru_cache
from typing import Any, Final

from markdown_it import MarkdownIt
from markdown_it.token import Token
from markupsafe import Markup, escape

from tessera.core.limits import SHOWN_CHARS_MAX
from tessera.server.pages.user_text import prose

MARKS_MAX: Final = 10_000  # of the characters that make the parser work
PAGE_MARKS_MAX: Final = 60_000
LEVELS_MAX: Final = 16  # the parser drops whatever is nested more deeply
_MARKS: Final = re.compile(r"[-\n!#$%&*+:<=>@\\\]^_`{|}~]|\d[.)]")
_BRACKET_MARKS: Final = 8  # the parser searches for the end of each `[`
_SAFE_LINK: Final = re.compile(r"https?://|mailto:", re.IGNORECASE)
_PATCH: Final = re.compile(r"^(?:diff --git |@@ -\d)", re.MULTILINE)
_LAID_OUT: Final = re.compile(r"^[ \t]+\S|\S(?:\t| {3})[ \t]*\S|\w  \w", re.MULTILINE)
_VERBATIM: Final = Markup('<pre tabindex="0">\n{}</pre>')
_marks_left: Final[ContextVar[float]] = ContextVar("marks_left", default=float("inf"))


def markdown(content: str | None) -> Markup:
    """Return text as a block of HTML, without its secrets. Raw HTML stays text, and images become links."""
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
    if any(each.level >= LEVELS_MAX or (each.children and _PATCH.search(each.content)) for each in tokens):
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
