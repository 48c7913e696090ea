"""Every public class and function has a complete docstring."""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable
from typing import Any, Unpack, get_args, get_origin, get_type_hints

import pytest

import tessera
from generators.docstrings import parse
from generators.keyword_docs import LIST, with_current_lists
from generators.reference.python_api import PUBLIC, members
from tessera import errors, worker

DOCUMENTED: dict[str, Any] = {
    **PUBLIC,
    **{f"{name}.{part}": member for name, thing in PUBLIC.items() for part, member in members(thing)},
}
OTHER_EXCEPTIONS = {
    "asyncio.CancelledError",
    "AssertionError",
    "RuntimeError",
    "TimeoutError",
    "TypeError",
    "ValueError",
    "subprocess.TimeoutExpired",
}


def omissions(function: Callable[..., Any]) -> list[str]:
    """List the differences between a function's signature and its docstring."""
    docstring = parse(function)
    signature = inspect.signature(function)
    expected = set(signature.parameters) - {"self"}
    keywords: set[str] = set()
    for parameter in signature.parameters.values():
        if parameter.kind is parameter.VAR_KEYWORD and parameter.annotation != "P.kwargs":
            hint = get_type_hints(function, localns={"AsgiApp": tessera.AsgiApp})[parameter.name]
            keywords = set(get_type_hints(*get_args(hint))) if get_origin(hint) is Unpack else set()
    if keywords & docstring.args.keys():  # list all of the keywords, or refer to a method that does
        expected |= keywords
    found = [f"missing {name}" for name in sorted(expected - docstring.args.keys())]
    found += [f"unknown {name}" for name in sorted(docstring.args.keys() - expected)]
    if (signature.return_annotation != "None") != bool(docstring.returns):
        found.append("return value")
    return found


@pytest.mark.parametrize("name", DOCUMENTED)
def test_docstring_is_complete(name: str) -> None:
    """A docstring has a summary, covers the signature, names real exceptions and has a valid example."""
    thing = DOCUMENTED[name]
    docstring = parse(thing)

    assert docstring.text.partition("\n\n")[0].endswith(".")
    assert not inspect.isfunction(thing) or omissions(thing) == []
    assert docstring.raises.keys() <= {*dir(errors), *worker.__all__, *OTHER_EXCEPTIONS}
    ast.parse(docstring.example)


def test_every_exported_name_is_checked() -> None:
    """A name exported by `tessera` cannot be left out of the reference. Errors have their own page."""
    exported = [getattr(tessera, name) for name in set(tessera.__all__) - {"__version__", "TesseraError"}]

    assert [thing for thing in exported if thing not in PUBLIC.values()] == []
    assert {"tessera.Tessera.enqueue", "tessera.AsyncClient.claim", "tessera.worker.Context.lost"} <= set(
        DOCUMENTED
    )


def test_omissions_are_detected() -> None:
    """The check reports an undocumented parameter, a stale one and an undocumented return value."""

    def add(left: int, right: int) -> int:
        """Add two numbers.

        Args:
            left: The first number.
            other: The second number.
        """
        return left + right

    assert omissions(add) == ["missing right", "unknown other", "return value"]


def test_a_stale_list_of_keywords_is_replaced() -> None:
    """The generator restores the list from the model, and leaves the hand-written text around it alone."""
    source = inspect.getsource(inspect.getmodule(tessera.Tessera.define_schedule))
    stale = LIST.sub(r"\g<heading>" + " " * 16 + "removed: An old setting.\n", source)

    assert stale != source
    assert with_current_lists(stale) == source
