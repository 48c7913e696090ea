"""A markdown-it parser that reads only block structure, such as headings and lists, in linear time."""

from __future__ import annotations

import re
from functools import cache
from typing import Final

from markdown_it import MarkdownIt, rules_block
from markdown_it.token import Token

from tessera.core.errors import InvalidRequest

_DEPTH_MAX: Final = 30  # of lists, each of which takes two of the parser's levels
_LAZY_LINES_MAX: Final = 8
_FENCE: Final = re.compile(r" {0,3}```([\w+-]*+)\s*")
_ITEM: Final = re.compile(r"\s*(?:[-*+]|\d+[.)])\s")


def _block_tokens(lines: list[str], file: str) -> list[Token]:
    """Return the block tokens of a file. Raise `InvalidRequest` if it is nested too deeply."""
    found = _parser().parse("\n".join(_without_tilde_underlines(lines)) + "\n")
    for token in found:
        # Past its limit, the parser silently discards the rest of the file.
        if token.level > 2 * _DEPTH_MAX + 1 and token.map:
            raise InvalidRequest(
                f"{file}:{token.map[0] + 1}: lists or quotes are nested more than {_DEPTH_MAX} levels deep. "
                "Reduce the nesting."
            )
    return found


def _with_nested_fences(lines: list[str]) -> list[str]:
    """Return `lines` with longer fences around each code block that contains another code block.

    With fences of equal length, Markdown closes the outer block at the inner block's closing fence, and
    misreads what follows. An inner block is recognized by the language name on its opening fence.
    """
    result = list(lines)
    depth = 0
    start = 0
    is_nested = False
    for index, line in enumerate(lines):
        fence = _FENCE.fullmatch(line)
        if not fence:
            continue
        if not depth:
            depth = 1
            start = index
            is_nested = False
        elif fence[1]:
            depth = depth + 1
            is_nested = True
        else:
            depth -= 1
            if not depth and is_nested:
                result[start], result[index] = (lines[at].replace("`", "``", 1) for at in (start, index))
    return result


@cache
def _parser() -> MarkdownIt:
    parser = MarkdownIt("commonmark", {"maxNesting": 2 * _DEPTH_MAX + 4})
    parser.enable("table").disable(["inline", "text_join", "reference"])
    interrupts = ["paragraph", "blockquote"]
    parser.block.ruler.at("html_block", _comment, {"alt": interrupts})
    parser.block.ruler.at("blockquote", _quote, {"alt": [*interrupts, "list"]})
    return parser


def _starts_with(state: rules_block.StateBlock, line: int, prefix: str) -> bool:
    return state.src.startswith(prefix, state.bMarks[line] + state.tShift[line])


def _comment(state: rules_block.StateBlock, start: int, end: int, silent: bool) -> bool:
    """Parse an HTML comment as a block, but leave all other HTML as text.

    By default, markdown-it treats everything from an HTML tag to the next blank line as HTML. That would hide
    a list directly below a `<summary>` tag.
    """
    return _starts_with(state, start, "<!--") and rules_block.html_block(state, start, end, silent)


def _quote(state: rules_block.StateBlock, start: int, end: int, silent: bool) -> bool:
    """Parse a `>` block quote, looking only a limited distance ahead.

    The built-in rule of markdown-it may scan the whole file for each block quote.
    """
    if not _starts_with(state, start, ">"):
        return False
    stop = start + 1
    lazy = 0
    while not silent and stop < end and lazy < _LAZY_LINES_MAX and not state.isEmpty(stop):
        lazy += not _starts_with(state, stop, ">") or state.sCount[stop] < state.blkIndent
        stop += 1
    return rules_block.blockquote(state, start, stop, silent)


def _without_tilde_underlines(lines: list[str]) -> list[str]:
    """Replace a `~~~~` underline below a title with dashes, so that it does not open a code block."""
    result = list(lines)
    is_in_code = False
    for index, line in enumerate(lines):
        if not line.startswith("~~~"):
            continue
        title = lines[index - 1].rstrip() if index else ""
        following = lines[index + 1] if index + 1 < len(lines) else ""
        is_below_title = title[:1].isalnum() and title[-1] not in ".:" and not _ITEM.match(title)
        is_underline = line.startswith("~~~~") and not line.rstrip().strip("~")
        fits = len(line) >= len(title) or not following.strip() or _ITEM.match(following)
        if not is_in_code and is_below_title and is_underline and fits:
            result[index] = "----"
        else:
            is_in_code = not is_in_code
    return result
