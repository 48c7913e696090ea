"""Template filters that fit a question or a failure into a heading, a link or a row of a list."""

from __future__ import annotations

import re
from typing import Final

from markupsafe import Markup, escape

from tessera.changes.failures import failure_in, failure_line
from tessera.server.pages.user_text import markdown

_PARAGRAPH: Final = re.compile(r'<div class="markdown"><p(?: [^>]*)?>(.*)</p>\s*</div>', re.DOTALL)
_BLOCK_OR_LINK: Final = re.compile(r"<(?!/?(?:strong|em|code|s)>)")


def inline(content: str) -> Markup:
    """Render Markdown's emphasis and code on one line. With other markup, such as a link, it stays text."""
    line = " ".join(content.split())
    paragraph = _PARAGRAPH.fullmatch(markdown(line))
    if paragraph is None or _BLOCK_OR_LINK.search(paragraph[1]):
        return escape(line)
    return Markup(paragraph[1])  # noqa: S704 - the renderer has escaped it


def failure_summary(text: str) -> str:
    """Return a failure on one line, with the tests that fail if they are known."""
    failure = failure_in(text)
    if not failure.tests:
        return failure_line(f"{failure.headline}:\n{failure.excerpt}") if _is_bare(text) else failure.headline
    more = f" and {failure.test_count - 2:,} more" if failure.test_count > 2 else ""
    subject = "Failing test" if failure.test_count == 1 else "Failing tests"
    return f"{subject}: {', '.join(f'`{name}`' for name in failure.tests[:2])}{more}"


def _is_bare(text: str) -> bool:
    """Return True if a failure's first line only introduces a command's output."""
    first, _, rest = text.strip().partition("\n")
    return bool(rest) and first.endswith(":") and not first.startswith("Traceback")
