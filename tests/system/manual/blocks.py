"""Extract the manual's code blocks, and turn them into modules."""

import ast
import re
import textwrap
from functools import cache
from pathlib import Path

from markdown_it import MarkdownIt

ROOT = Path(__file__).parents[3]
PAGES = ("README.md", "docs/**/*.md", "tests/system/pages/unlisted/*.md")
DURABLE = re.compile(
    r"@\w+\.task\b|\.step\(|\bcurrent_context\(|\bregister_codec\(|\bcoder\.run\("
    r"|\bcontext\.(approval|call|continue_as_new|enqueue|map|options|patched|receive|sleep)\("
)


@cache
def blocks(page: str) -> list[str]:
    """Return the Python blocks and the indented blocks of a page."""
    tokens = MarkdownIt().parse((ROOT / page).read_text(encoding="utf-8"))
    return [
        each.content
        for each in tokens
        if each.type in ("fence", "code_block") and each.info in ("", "python")
    ]


def durable_blocks() -> set[tuple[str, str]]:
    """Return each block that declares a task or makes a durable call, with its page."""
    pages = [path.relative_to(ROOT).as_posix() for pattern in PAGES for path in ROOT.glob(pattern)]
    return {(page, text) for page in pages for text in blocks(page) if DURABLE.search(text)}


def block(page: str, phrase: str) -> str:
    """Return the block of a page that contains a phrase."""
    found = {text for text in blocks(page) if phrase in text}
    assert len(found) == 1, f"{len(found)} blocks of {page} contain {phrase!r}"
    return found.pop()


def declarations(text: str) -> str:
    """Return a program up to the end of its last task, without the lines that try the task out."""
    ends = [each.end_lineno for each in ast.parse(text).body if ast.unparse(each).startswith("@app.task")]
    return "".join(text.splitlines(keepends=True)[: max(ends)])


def as_task(fragment: str, before: str, result: str) -> str:
    """Return a task named `fragment` that runs `before` and the fragment, and returns `result`."""
    body = textwrap.indent(f"{before}\n{fragment}\nreturn {result}\n", "    ")
    return f"@app.task\nasync def fragment(context):\n{body}"
