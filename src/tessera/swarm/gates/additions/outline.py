"""Parse a whole source file into nested statements and lists.

Unlike `syntax`, which accepts any fragment, this knows each language's strings and comments. It also keeps
together all that decides whether a statement runs: its decorators, continuation lines and further clauses.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import groupby, takewhile
from typing import Final, NamedTuple

FILE_CHARS_MAX: Final = 500_000
DEPTH_MAX: Final = 40
BLOCK: Final = "{;}"
DECORATORS: Final = "@@"
_CLOSING: Final = {"(": ")", "[": "]", "{": "}"}
_LEXEME: Final = r"\n[ \t]*|\w+(?:!(?!=))?|[-+*/|&=!<>:]=+|[=-]>|::|&&|\|\||\S"
_DIRECTIVE: Final = (
    r"(?im)noqa|nolint|pragma|[:-] *(?:ignore|disable|skip)|ignore (?:next|file)|^\W*@\w+-"
    r"|^//(?:go:|~| \+build)|^#!|coding[:=]|^# *\w+: *(?:true|false)"
)
_UNFINISHED: Final = r"[-+,.?=\\!]|&&|\|\||=>|and|or"
_CONTINUES: Final = r"[.?+]|&&|\|\||end|done|fi|else|els?if|except|catch|rescue|finally|ensure|when"


class Group(NamedTuple):
    """The statements of a block, the decorators of a statement, or the elements between brackets."""

    kind: str  # `BLOCK`, `DECORATORS` or a pair of brackets
    items: tuple[Item, ...]


Part = str | Group  # a string literal is one token, and always has double quotes
Item = tuple[Part, ...]


class _Line(NamedTuple):
    indent: int
    parts: list[Part]


@lru_cache(maxsize=16)
def parse(path: str, text: str) -> Group | None:
    """Return the statements of a file, or None if it is malformed, too large or in an unknown language."""
    if len(text) > FILE_CHARS_MAX:
        return None
    try:
        parser = _Parser(path, text)
        file = parser.block(parser.parts_until("", 0))
        return file if _depth(file) <= DEPTH_MAX else None
    except (ValueError, RecursionError):
        return None


def shape(item: Sequence[Part]) -> str:
    """Return `item` without its decorators and the contents of brackets and strings, as in `a . b ()`."""
    texts = (part.kind if isinstance(part, Group) else part for part in item)
    return " ".join('""' if text.startswith('"') else text for text in texts if text != DECORATORS)


def tokens(item: Sequence[Part], *, with_blocks: bool = True) -> Iterator[str]:
    """Yield the tokens of `item` at every depth. A group yields its kind, and a comma after each element."""
    for part in item:
        if isinstance(part, str):
            yield part
        elif with_blocks or part.kind != BLOCK:
            yield part.kind
            for inner in part.items:
                yield from tokens(inner, with_blocks=with_blocks)
                yield ","


def children(item: Item) -> Iterator[Item]:
    """Yield the statements of the outermost blocks in `item`, including those of callbacks."""
    for group in (part for part in item if isinstance(part, Group)):
        for inner in group.items:
            yield from [inner] if group.kind == BLOCK else children(inner)


def descendants(item: Item) -> Iterator[Item]:
    """Yield the statements in `item` at every depth."""
    for child in children(item):
        yield child
        yield from descendants(child)


def has(pattern: str, item: Item, *, with_blocks: bool = True) -> bool:
    """Return True if a whole token of `item` matches `pattern`."""
    return any(map(re.compile(pattern).fullmatch, tokens(item, with_blocks=with_blocks)))


def callee_of(item: Item, index: int) -> str:
    """Return what precedes the group at `index` if that holds arguments, or else an empty string."""
    previous = shape(item[index - 1 : index])
    is_call = shape([item[index]]) == "()" and re.fullmatch(r"(?!(in|return)$)\w+!?|\(\)|>", previous)
    return previous if is_call else ""


def _depth(group: Group) -> int:
    inner = (part for item in group.items for part in item if isinstance(part, Group))
    return 1 + max(map(_depth, inner), default=0)


def _lex(path: str, text: str) -> Iterator[str]:
    """Yield the tokens of a file, without the comments that mean nothing to a tool."""
    from pygments.lexers import get_lexer_for_filename  # deferred: it is slow to import
    from pygments.token import Comment, String

    def kind_of(token: tuple[object, str]) -> str:
        if token[0] in String and token[0] not in String.Symbol:
            return "comment" if token[0] in String.Doc and path.endswith(".rs") else "string"
        is_code = token[0] not in Comment or token[0] in (Comment.Preproc, Comment.PreprocFile)
        return "code" if is_code else "comment"

    lexer = get_lexer_for_filename(re.sub(r"\.[cm]([jt]s)$", r".\1", path))
    code = "\n"
    for kind, run in groupby(lexer.get_tokens(text), kind_of):
        value = "".join(value for _, value in run)
        if kind == "code":
            code += value
            continue
        if kind == "string" or re.search(_DIRECTIVE, value):
            yield from re.findall(_LEXEME, code)
            yield '"' + re.sub(r"""\A['"]|['"]\Z""", "", value) + '"' if kind == "string" else f"#{value}"
            code = ""
        if value.endswith("\n"):
            code += "\n"
    yield from re.findall(_LEXEME, code)


class _Parser:
    """Groups the tokens of one file. Raises `ValueError` if they do not fit together."""

    def __init__(self, path: str, text: str) -> None:
        self._tokens = _lex(path, text)
        self._language = path.rpartition(".")[2]

    def parts_until(self, closing: str, depth: int) -> list[Part]:
        """Consume the tokens up to the bracket `closing`, which is empty for the end of the file."""
        parts: list[Part] = []
        while (token := next(self._tokens, "")) != closing:
            if not token or token in _CLOSING.values() or depth > DEPTH_MAX:
                raise ValueError("the brackets do not match")
            if token not in _CLOSING:
                parts.append(token)
                continue
            inner = self.parts_until(_CLOSING[token], depth + 1)
            is_block = token == "{" and self._opens_block(parts, inner)  # noqa: S105
            parts.append(self.block(inner) if is_block else _list(token + _CLOSING[token], inner))
        return parts

    def block(self, parts: list[Part]) -> Group:
        """Divide `parts` into statements."""
        lines = [_Line(0, [])]
        for part in parts:
            if _is_newline(part):
                lines.append(_Line(len(part), []))
            elif part == ";" and not re.match(r"(if|for|while) (?!\(\))", shape(lines[-1].parts)):
                lines.append(_Line(lines[-1].indent, []))
            else:
                lines[-1].parts.append(part)
        return self._statements([line for line in reversed(lines) if line.parts], -1)

    def _statements(self, stack: list[_Line], outer_indent: int) -> Group:
        """Take the statements that are indented deeper than `outer_indent` from the end of `stack`."""
        items = []
        while stack and stack[-1].indent > outer_indent:
            decorators = []
            while len(stack) > 1 and self._is_decorator(stack[-1].parts):
                decorators.append(tuple(stack.pop().parts))
            item = self._statement(stack)
            items.append((Group(DECORATORS, tuple(decorators)), *item) if decorators else item)
        return Group(BLOCK, tuple(items))

    def _statement(self, stack: list[_Line]) -> Item:
        indent, parts = stack.pop()
        while stack:
            following = stack[-1]
            first = shape(following.parts[:1])
            continues = following.indent >= indent and (first == BLOCK or re.fullmatch(_CONTINUES, first))
            if continues or (re.fullmatch(_UNFINISHED, shape(parts[-1:])) and not self._ends_word(parts)):
                parts += stack.pop().parts
            elif following.indent <= indent or shape(parts[-1:]) == BLOCK:
                break
            elif self._language in ("py", "rb", "sh"):
                parts.append(self._statements(stack, indent))
            else:
                parts += stack.pop().parts
        if self._language == "rb" and "do" in parts and "end" not in parts:
            raise ValueError("the indentation does not show where a block ends")
        return tuple(parts)

    def _ends_word(self, parts: list[Part]) -> bool:
        """Return True if the last token only looks like an operator, as in `...`, `i++` or Ruby's `nil?`."""
        return parts[-2:] in ([".", "."], ["+", "+"]) or (self._language == "rb" and parts[-1] == "?")

    def _is_decorator(self, parts: list[Part]) -> bool:
        return self._language != "rb" and bool(re.fullmatch(r"@(?!.*\{;\}).*|(# \[\] ?)+", shape(parts)))

    def _opens_block(self, before: list[Part], inner: list[Part]) -> bool:
        """Return True if braces hold statements, and False if they hold data."""
        last = next((part for part in reversed(inner) if not _is_newline(part)), "")
        if self._language == "py" or last == ",":
            return False
        line = shape([*takewhile(lambda part: not _is_newline(part), reversed(before[-50:]))][::-1])
        data = r"(^|[=,:}\]]|\b(return|default|import|const|let|var))$|(=|range) (map )?\[\][\w .]*$"
        is_hash = self._language == "rb" and line.endswith("=>")
        return ";" in inner or not (is_hash or re.search(data, line))


def _list(kind: str, parts: list[Part]) -> Group:
    runs = groupby((part for part in parts if not _is_newline(part)), lambda part: part == ",")
    return Group(kind, tuple(tuple(run) for is_comma, run in runs if not is_comma))


def _is_newline(part: Part) -> bool:
    return isinstance(part, str) and part.startswith("\n")
