"""Parse source code of any common language into statements, lists and tokens, without its comments.

The input may be a fragment, so brackets need not match.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

DEPTH_MAX: Final = 30  # deeper brackets are plain tokens
_STRING: Final = (
    r"""[rbuf]?(?:"{3}[\s\S]*?"{3}|'{3}[\s\S]*?'{3}|"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|`[^`]*`)"""
)
_NUMBER: Final = r"-?\d\w*(?:\.\d\w*)?(?:(?<=[eE])-\d+)?"
_SCALAR: Final = rf"(?:{_STRING}|{_NUMBER}|(?:[Tt]rue|[Ff]alse|None|null|nil|undefined)\b)"
_LITERAL: Final = rf"{_SCALAR}(?: *[*+] *{_SCALAR}|\.repeat\(\d+\))*"
_TOKEN: Final = rf"{_LITERAL}|\w+(?:!(?=[(\[]))?|[=!<>:]=+|[=-]>|::|\n[ \t]*|\S"
_HASH_COMMENTS: Final = r"\.(py|rb|sh|bats|exs?|t|ya?ml|toml)$"
_BEFORE_DATA: Final = ("=", "==", ":", "return")  # a brace that follows one of these opens no block


class Group(NamedTuple):
    """The statements of a block, or the elements between a pair of brackets."""

    items: tuple[Item, ...]
    is_block: bool


Item = tuple[str | Group, ...]  # one statement, argument or element


def parse(path: str, text: str) -> Group:
    """Return the statements of `text`, which is a part of the file `path`."""
    comment = r"#.*" if re.search(_HASH_COMMENTS, path) else r"//.*|/\*[\s\S]*?\*/"
    found = filter(None, re.findall(rf"{comment}|({_TOKEN})", f"\n{text}"))
    return _group(found, 0, is_block=True, keeps_indent=path.endswith(".py"))


def tokens(item: Item) -> Iterator[str]:
    """Yield the tokens of `item` at every depth."""
    for part in item:
        if isinstance(part, str):
            yield part
        else:
            for inner in part.items:
                yield from tokens(inner)


def is_literal(token: str) -> bool:
    """Return True for a string, number or other constant."""
    return bool(re.fullmatch(_LITERAL, token))


def is_number(token: str) -> bool:
    """Return True for a numeric constant, even in quotes."""
    return bool(re.fullmatch(rf"{_NUMBER}(?: *[*+].*)?", token.strip("'\"")))


def _group(source: Iterator[str], depth: int, *, is_block: bool, keeps_indent: bool = False) -> Group:
    """Consume `source` up to the bracket that closes the current group."""
    items: list[list[str | Group]] = [[]]
    for text in source:
        item = items[-1]
        if text in ("(", "[", "{") and depth < DEPTH_MAX:
            opens_block = text == "{" and bool(item) and item[-1] not in _BEFORE_DATA
            item.append(_group(source, depth + 1, is_block=opens_block))
        elif text in (")", "]", "}") and depth:
            break
        elif text.startswith("\n"):
            if is_block:
                items.append([text] if keeps_indent else [])
        elif text in (",", ";", "import"):
            items.append([])
        else:
            item.append(text)
    filled = (item for item in items if any(isinstance(part, Group) or part.strip() for part in item))
    return Group(tuple(map(tuple, filled)), is_block)
