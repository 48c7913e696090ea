"""Generate the lists of keyword arguments in the library's docstrings, from the request models.

A method gets a list if it takes `**name: Unpack[...]`, and its docstring has the line `**name: Any of the
following.` The lines that are indented below that one are replaced. The rest of the file is hand-written.
"""

from __future__ import annotations

import ast
import re
import textwrap
from pathlib import Path
from typing import Final

from msgspec import inspect

from generators.fields import Field, fields_of
from generators.typed_arguments import CLASSES
from generators.writing import PACKAGE

LIST: Final = re.compile(r"(?P<heading>\*\*\w+: Any of the following.*\n)(?: {16}.*\n)*")


def files() -> dict[Path, str]:
    """Return the library's modules that have such lists, by path."""
    sources = {path: path.read_text(encoding="utf-8") for path in (PACKAGE / "api").glob("*.py")}
    return {path: with_current_lists(source) for path, source in sources.items() if LIST.search(source)}


def with_current_lists(source: str) -> str:
    """Return a module's source with each list of keyword arguments regenerated."""
    for node in ast.walk(ast.parse(source)):
        if not isinstance(node, ast.FunctionDef):
            continue
        docstring = ast.get_docstring(node, clean=False) or ""
        if found := LIST.search(docstring):
            updated = docstring.replace(found[0], found["heading"] + _entries(node.args))
            source = source.replace(docstring, updated)
    return source


def _entries(arguments: ast.arguments) -> str:
    model, _, _ = CLASSES[arguments.kwarg.annotation.slice.id]
    positional = {argument.arg for argument in arguments.args}
    return "".join(_entry(field) for name, field in fields_of(model).items() if name not in positional)


def _entry(field: Field) -> str:
    sentences = [f"{field.name}:", field.description, field.range]
    if isinstance(field.type, inspect.LiteralType):
        sentences.append(f"One of {', '.join(map(_literal, field.type.values))}.")
    if field.default is not None:
        sentences.append(f"Default: {_literal(field.default)}.")
    text = " ".join(filter(None, sentences))
    return (
        textwrap.fill(text, 110, initial_indent=" " * 16, subsequent_indent=" " * 20, break_on_hyphens=False)
        + "\n"
    )


def _literal(value: object) -> str:
    return repr(value).replace("'", '"')
