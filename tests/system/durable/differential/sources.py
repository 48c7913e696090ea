"""Load a generated program, optionally with misleading names or without its source."""

from __future__ import annotations

import ast
import linecache
import sys
import zlib
from enum import Flag, auto
from functools import lru_cache
from random import Random
from types import CodeType, ModuleType

MODULE = "generated_program"
MISLEADING = [
    *("device_token", "next_token", "token", "secret_name", "secretary", "cookie", "api_key", "password"),
    *("authorization", "credentials", "elapsed", "latency_region", "timings", "created_at", "timestamp"),
    *("started", "deadline", "now", "task_id", "attempts", "state", "client", "cache", "ctx", "usage"),
]
PREFIXES = ["", "user_", "_", "last_", "first_", "other_", "old_", "new_"]
# Code outside the program uses these names. A child's parameter is part of its payload, and so of its id.
INTERFACE = {"context", "request", "label", "input", "ticks", "failures", "text"}


class Disguise(Flag):
    """Differences that must not affect how a program ends."""

    NONE = 0
    RENAMED = auto()
    SOURCELESS = auto()
    BOTH = RENAMED | SOURCELESS


def _defined_name(node: ast.AST) -> str | None:
    match node:
        case ast.Name(name, ast.Store()) | ast.Attribute(_, name, ast.Store()) | ast.arg(name):
            return name
        case ast.ExceptHandler(_, name) | ast.Subscript(_, ast.Constant(str(name))):
            return name
    return None


def misleading_names(source: str, seed: int) -> dict[str, str]:
    """Choose a new name for each variable, attribute and constant key that a program defines."""
    names = sorted(set(map(_defined_name, ast.walk(ast.parse(source)))) - INTERFACE - {None})
    random = Random(f"names {seed}")
    random.shuffle(names)
    choices = [prefix + word for prefix in PREFIXES for word in random.sample(MISLEADING, len(MISLEADING))]
    return dict(zip(names, choices[: len(names)], strict=True))


def renamed(source: str, names: dict[str, str]) -> str:
    """Replace the names of variables, attributes and constant keys."""
    tree = ast.parse(source)
    for node in ast.walk(tree):
        match node:
            case ast.Name(name):
                node.id = names.get(name, name)
            case ast.Attribute(_, name):
                node.attr = names.get(name, name)
            case ast.arg(name) | ast.keyword(name):
                node.arg = names.get(name, name)
            case ast.ExceptHandler(_, name):
                node.name = names.get(name, name)
            case ast.Nonlocal(variables):
                node.names = [names[name] for name in variables]
            case ast.Subscript(_, ast.Constant(name) as key) | ast.Dict([ast.Constant(name) as key]):
                key.value = names.get(name, name)
    return ast.unparse(tree) + "\n"


@lru_cache(maxsize=8)
def _compiled(source: str, disguise: Disguise) -> CodeType:
    filename = f"{MODULE}_{zlib.crc32(source.encode()):08x}_{disguise.value}.py"
    if Disguise.SOURCELESS not in disguise:
        linecache.cache[filename] = (len(source), None, source.splitlines(True), filename)
    return compile(source, filename, "exec", dont_inherit=True)


def load(source: str, outside: object, disguise: Disguise = Disguise.NONE) -> ModuleType:
    """Import a program afresh, as a new process would. Its calls go to `outside`."""
    module = sys.modules[MODULE] = ModuleType(MODULE)
    del module.__spec__  # since Python 3.15, formatting a traceback warns if it is None
    module.outside = outside
    exec(_compiled(source, disguise), vars(module))
    return module
