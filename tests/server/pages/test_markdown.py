"""What agents write is rendered as Markdown, and shown without what was meant for models."""

import html
import re
from contextvars import copy_context

import pytest

from tessera.api.untrusted import attributed
from tessera.core.task_addresses import without_warning
from tessera.server.pages.rendering import cost
from tessera.server.pages.user_text import MARKS_MAX, PAGE_MARKS_MAX, markdown, start_page

STAT = " src/__init__.py |  2 +-\n src/b_*.py      | 10 +++++-----\n 2 files changed"
PATCH = "diff --git a/a b/a\n--- a/a\n+++ b/a\n@@ -1 +1 @@\n- old\n+ new\n\n # kept"


def tags(text):
    return set(re.findall(r"<(\w+)", markdown(text))) - {"div"}


def blocks(text):
    return [html.unescape(each) for each in re.findall(r"<pre[^>]*>\n(.*?)</pre>", markdown(text), re.DOTALL)]


def test_markdown_is_rendered():
    text = (
        f"# Done\n\n- **a** `b`\n\n| x |\n|--:|\n| 1 |\n\n```diff\n{PATCH}\n```\n[docs](https://example.org)"
    )
    assert tags(text) == {
        "p",
        "ul",
        "li",
        "strong",
        "code",
        "table",
        "thead",
        "tbody",
        "tr",
        "th",
        "td",
        "pre",
        "a",
    }
    assert "style=" not in markdown(text)


@pytest.mark.parametrize(
    "text",
    [
        "<script>alert(1)</script>",
        "<img src=x onerror=alert(1)>",
        "[a](javascript:alert(1))",
        "[a](JaVa&#83;cript:alert(1))",
        "<javascript:alert(1)>",
        "![a](data:image/png;base64,AAAA)",
        "[a](/admin/keys)",
        "[a](//example.org)",
        "[a](file:///etc/passwd)",
        "[a]: https://example.org",
    ],
)
def test_html_and_unsafe_links_stay_text(text):
    assert tags(text) == {"p"}
    assert text in html.unescape(markdown(text))


def test_an_image_is_only_a_link():
    assert tags("![chart](https://example.org/a.png)") == {"p", "a"}


def test_secrets_are_redacted():
    assert "hunter2" not in markdown("Use `password=hunter2-9x7`")


def test_a_commands_output_keeps_its_layout():
    assert blocks(f"Changed **two** files:\n\n{STAT}") == [STAT]
    assert blocks(PATCH) == [PATCH]
    assert "a/__init__.py<br>\nb.py" in markdown("a/__init__.py\nb.py")


@pytest.mark.parametrize(
    "text",
    [
        "[" * 5_000,
        "*a " * 20_000,
        "a " * 50_000,
        "|a" * 500 + "\n" + "|-" * 500 + "\nx" * 500,
        "> " * 40 + "deep",
    ],
    ids=["brackets", "emphasis", "long", "cells", "nested"],
)
def test_costly_text_is_shown_whole_and_as_it_is(text):
    assert blocks(text) == [text]


def test_the_texts_of_a_page_share_one_allowance():
    def render_page():
        start_page()
        return [bool(blocks("#" * MARKS_MAX)) for _ in range(PAGE_MARKS_MAX // MARKS_MAX + 1)]

    *first, last = copy_context().run(render_page)
    assert (any(first), last) == (False, True)


def test_only_the_exact_warning_of_a_sender_is_removed():
    words = "Fix it.\n\n> a quote\n  indented"
    delegated = attributed("task", words, "The AI agent box.shop-claude-1")
    assert without_warning(delegated, "box.shop-claude-1") == words
    assert without_warning(attributed("message", words), "box.shop-claude-1") == words
    assert without_warning(delegated, None) == delegated
    for other in (f"{delegated}\n\nAlso this.", f"First this.\n{delegated}", words):
        assert without_warning(other, "box.shop-claude-1") == other


def test_a_cost_is_real_or_not_measured():
    assert cost(0) == cost(0, unmeasured=True) == "not measured"
    assert cost(0.5) == "$0.50"
    assert cost(0.5, unmeasured=True) == "$0.50 + work that was not measured"
    assert cost(0.5, 2, unmeasured=True, short=True) == "$0.50+"
