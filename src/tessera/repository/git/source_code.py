"""Distinguish source code from comments and prose, in any language that Pygments knows."""

from __future__ import annotations

import re
from enum import Enum, auto
from typing import Any, Final

LEXED_BYTES_MAX: Final = 500_000  # any edit of a larger source file counts as code
_PROSE: Final = ("Markdown", "reStructuredText", "Org Mode", "Text only")
_CHECKBOX_OR_COMMENT: Final = re.compile(r"\[[ xX]\]|<!--.*?(?:-->|\Z)", re.DOTALL)


class Edit(Enum):
    """What a change to one file consists of."""

    COMMENTS = auto()  # or checkboxes, blank lines and trailing spaces
    CODE = auto()
    OTHER = auto()  # such as documentation, data or the file's mode


def _lexer_for(path: str) -> Any:
    """Return the Pygments lexer class for a source file, or None for prose and unknown formats."""
    from pygments.lexers import find_lexer_class_for_filename  # deferred: most commands never need it

    lexer = find_lexer_class_for_filename(path)
    return lexer if lexer and lexer.name not in _PROSE else None


def is_code(path: str) -> bool:
    """Return True if a file's name is that of source code, a template or settings, unlike prose or images."""
    return _lexer_for(path) is not None


def classify(path: str, before: bytes, after: bytes) -> Edit:
    """Classify the change of a file's content from `before` to `after`. A missing file is empty."""
    if before == after or b"\0" in after:
        return Edit.OTHER
    lexer = _lexer_for(path)
    if max(len(before), len(after)) <= LEXED_BYTES_MAX and _lines(before, lexer) == _lines(after, lexer):
        return Edit.COMMENTS
    return Edit.CODE if lexer else Edit.OTHER


def _lines(content: bytes, lexer: Any) -> list[str]:
    """Return the lines that remain without comments. Indentation is kept, because it can have a meaning."""
    from pygments.token import Comment

    text = content.decode(errors="surrogateescape")
    if lexer:
        directives = (Comment.Preproc, Comment.PreprocFile, Comment.Hashbang)
        text = "".join(
            "\n" * value.count("\n") if kind in Comment and kind not in directives else value
            for kind, value in lexer().get_tokens(text)
        )
    else:
        text = _CHECKBOX_OR_COMMENT.sub("", text)
    return [line.rstrip() for line in text.splitlines() if line.strip()]
