"""Read from a function's bytecode where its variables come from, and what it may change."""

from __future__ import annotations

import dis
import gc
import inspect
import re
from collections.abc import Iterable
from functools import lru_cache
from types import CodeType, FunctionType
from typing import Final

from tessera.durable.hints import underlying
from tessera.durable.inputs.lifetimes import names_in
from tessera.durable.inputs.objects import cells_of, is_own_module

ARGUMENT: Final = "<argument>"  # among written names: the code changes something that it was given
# Names of what a program measures about itself, which differs on every run.
MEASUREMENT: Final = re.compile(r"timings?$|elapsed|latenc")
_SOURCES: Final = {
    *("time", "time_ns", "monotonic", "perf_counter", "now", "utcnow", "today", "uuid4", "token_hex"),
    *("mkdtemp", "TemporaryDirectory", "getpid", "gethostname", "attempts", "failures", "task_id"),
}
_CONVERSIONS: Final = {
    *("datetime", "date", "timedelta", "timezone", "utc", "uuid", "secrets", "tempfile", "os", "socket"),
    *("lease", "str", "int", "min", "max", "hex", "isoformat", "strftime", "Path", "path", "join"),
}
_MUTATORS: Final = re.compile(
    r"append|extend|insert|add|update|set|pop|remove|discard|clear|sort|reverse|fill"
)
_NAME_LOADS: Final = ("LOAD_GLOBAL", "LOAD_ATTR", "LOAD_METHOD")


@lru_cache(maxsize=1024)
def incidental_variables(code: CodeType) -> set[str]:
    """Return the variables that derive only from constants and the time, a new id or the like.

    They differ on every run, and say nothing about which call a step is.
    """
    incidental = dict.fromkeys(_parameters(code), False)
    has_source, has_data, previous = False, False, ""
    for instruction in dis.get_instructions(code):
        operation, names = instruction.opname, _names(instruction)
        if operation.startswith(("STORE_FAST", "STORE_DEREF")):
            has_data |= previous.endswith(("_MAP", "_LIST")) and names[0] in _written_by(code)  # filled later
            incidental[names[0]] = incidental.get(names[0], True) and has_source and not has_data
        previous = operation
        if operation.startswith(("STORE_", "POP_", "FOR_ITER")):
            has_source = has_data = False
        if operation in _NAME_LOADS:
            has_source |= names[0] in _SOURCES
            has_data |= not (names[0] in _SOURCES | _CONVERSIONS or names[0].isupper())
        elif "LOAD_FAST" in operation or operation == "LOAD_DEREF":
            has_source |= any(map(incidental.get, names))
            has_data |= not all(incidental.get(name) or name in ("context", "ctx") for name in names)
    return {name for name in code.co_cellvars if incidental.get(name)}


def written_names(function: object, classes: Iterable[type], package: str) -> set[str]:
    """Return the variables and attributes through which a step may change an object.

    This follows the application's functions that the step names, and such methods of `classes`.
    """
    inner = underlying(function) if callable(function) else None
    if not isinstance(inner, FunctionType) or not is_own_module(inner.__module__, package):
        return {ARGUMENT}
    classes, functions = set(classes), [inner]
    written: set[str] = set()
    for each in functions:  # the list grows
        used = names_in(each.__code__).used
        written |= _written_by(each.__code__) | names_in(each.__code__).assigned
        named = [*map(each.__globals__.get, used), *gc.get_referents(*cells_of(each).values())]
        named += [inspect.getattr_static(owner, name, None) for owner in (*classes, *named) for name in used]
        called = {inspect.unwrap(item) for item in named if type(item) is FunctionType}
        own = (
            item for item in called if type(item) is FunctionType and is_own_module(item.__module__, package)
        )
        functions += [item for item in own if item not in functions]
    return written


@lru_cache(maxsize=1024)
def _written_by(code: CodeType) -> set[str]:
    """Return the names in the statements of `code` that change an object, with those behind their aliases."""
    written = {name for each in code.co_consts if isinstance(each, CodeType) for name in _written_by(each)}
    origins: dict[str, set[str]] = {}
    loaded: set[str] = set()
    for instruction in dis.get_instructions(code):
        operation, names = instruction.opname, _names(instruction)
        is_mutator = operation in _NAME_LOADS[1:] and _MUTATORS.match(names[0])
        is_in_place = operation == "BINARY_OP" and instruction.argrepr.endswith("=")
        if is_mutator or is_in_place or operation.endswith(("E_ATTR", "E_SUBSCR", "STORE_SLICE")):
            is_through_argument = loaded & _parameters(code) and loaded.isdisjoint(
                ("self", *code.co_freevars)
            )
            written |= {*loaded, *names, *([ARGUMENT] if is_through_argument else [])}
        if operation.startswith(("STORE_FAST", "STORE_DEREF")):
            origins[names[0]] = loaded
        if operation.startswith(("STORE_", "POP_")):
            loaded = set()
        if "LOAD_" in operation:
            loaded = loaded.union(names, *(origins.get(name, ()) for name in names))
    return written


def _names(instruction: dis.Instruction) -> list[str]:
    value = instruction.argval  # Python 3.13 combines two instructions
    return [name for name in (value if isinstance(value, tuple) else [value]) if isinstance(name, str)]


def _parameters(code: CodeType) -> set[str]:
    return set(code.co_varnames[: code.co_argcount + code.co_kwonlyargcount])
