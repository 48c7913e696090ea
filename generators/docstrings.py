"""Parse the Google-style docstrings of the public API and render them as Markdown."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Any

_HEADING = re.compile(r"^(Args|Attributes|Returns|Yields|Raises|Example):\n", re.MULTILINE)
_ENTRY = re.compile(r"^ *\*{0,2}([\w.]+): ", re.MULTILINE)


@dataclass(frozen=True)
class Docstring:
    """The sections of a docstring. A missing section is empty."""

    text: str
    args: dict[str, str]  # also a class's attributes, and the keywords listed under `**kwargs`
    returns: str
    raises: dict[str, str]
    example: str


def parse(thing: object) -> Docstring:
    """Parse an object's own docstring, ignoring inherited ones."""
    text, *rest = _HEADING.split(inspect.cleandoc(thing.__doc__ or ""))
    found = {name: textwrap.dedent(body).strip() for name, body in zip(rest[::2], rest[1::2], strict=True)}
    return Docstring(
        text.strip(),
        _entries(found.get("Args") or found.get("Attributes", "")),
        " ".join((found.get("Returns") or found.get("Yields", "")).split()),
        _entries(found.get("Raises", "")),
        found.get("Example", ""),
    )


def sections(docstring: Docstring, omit_args: Collection[str] = ()) -> list[str]:
    """Render the arguments, return value, exceptions and example as lines of Markdown."""
    args = {name: text for name, text in docstring.args.items() if name not in omit_args}
    items = [f"- `{name}`: {text}" for name, text in args.items() if not text.startswith("Any of the")]
    items += [f"- **Returns:** {docstring.returns}"] if docstring.returns else []
    items += [f"- **Raises** `{name}`: {text}" for name, text in docstring.raises.items()]
    example = ["```python", docstring.example, "```", ""] if docstring.example else []
    return [*items, "", *example] if items else example


def signature(function: Callable[..., Any]) -> str:
    """Format a function's parameters and return type, without `self`."""
    whole = inspect.signature(function)
    shown = whole.replace(parameters=[value for name, value in whole.parameters.items() if name != "self"])
    text = re.sub(r"(: |-> )'([^']*)'", r"\1\2", str(shown))  # unquote annotations but not defaults
    text = re.sub(r"<function (\S+) at \w+>", "...", text)
    text = re.sub(r"<class '(\w+)'>", r"\1", text)
    return text.replace("models.", "").replace(" | UnsetType", "")


def _entries(section: str) -> dict[str, str]:
    """Split a section into its `name: description` entries. Capitalised keywords continue a description."""
    entries: dict[str, str] = {}
    name = ""
    for line in section.splitlines():
        entry = _ENTRY.match(line)
        if entry and (not line.startswith(" ") or entry[1].islower()):
            name, line = entry[1], line[entry.end() :]
        entries[name] = f"{entries.get(name, '')} {line.strip()}".strip()
    return entries
