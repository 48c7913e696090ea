"""Tell whether a source file has only gained tests or cases.

Each old statement must remain, in its order and its block. That rules out every way of wrapping, decorating
or commenting out a test. The rest must be rows of `tables`, or harmless `new_code`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from operator import eq
from pathlib import PurePosixPath
from typing import Final

from tessera.swarm.gates.additions import statements, tables
from tessera.swarm.gates.additions.new_code import NewCode, Scope
from tessera.swarm.gates.additions.outline import (
    BLOCK,
    DECORATORS,
    Group,
    Item,
    callee_of,
    has,
    parse,
    shape,
    tokens,
)
from tessera.swarm.gates.additions.surroundings import Surroundings
from tessera.swarm.gates.findings import Change

WORK_MAX: Final = 20_000  # a block's statements, times the places at which it has new ones
TABLES_MAX: Final = 20  # with new rows, outside functions; each needs the whole file searched
# In such a statement, a new line that fails makes the test pass.
_EXPECTS_FAILURE: Final = (
    r"(assert_?|to)?([rR]aises?|Throws?|Panics)(Regex|Error|_error)?|rejects|except|catch|rescue|suppress"
    r"|should_panic|xfail|expectedFailure"
)
_CASE_DECORATOR: Final = r"(@|# \[\]) (example|case|test_case) "


def only_adds(change: Change, surroundings: Surroundings) -> bool:
    """Return True if `change` leaves each old test of a source file as it is."""
    old = parse(change.path, change.before)
    new = parse(change.path, change.after)
    if old is None or new is None or old == new:  # a comment can be a directive
        return False
    return _Comparison(change.path, old, surroundings).block(old, new, ())


class _Comparison:
    """Tells whether a new part of a file extends an old one. `parents` are the old statements around it."""

    def __init__(self, path: str, old: Group, surroundings: Surroundings) -> None:
        self._path = path
        self._file = old
        self._tables = 0
        self._words = statements.words_in((old,))
        self._surroundings = surroundings
        self._new_code = NewCode(path, old, surroundings)

    def block(self, old: Group, new: Group, parents: Sequence[Item]) -> bool:
        """Compare two lists of statements."""
        added = _added(old, new, lambda one, other: self._statement(one, other, parents))
        if added is None or (parents and _expects_failure(parents[-1])):
            return False
        if len({position for position, _ in added}) * len(old.items) > WORK_MAX:
            return False
        function = _function_in(parents)
        siblings = set(map(statements.declared, old.items))
        words = statements.words_in(function) if function else self._words
        is_body = bool(function) and function is parents[-1]
        scopes = {}
        for position, item in added:
            if position not in scopes:
                taken = _read_from(old, position) if is_body else words
                scopes[position] = Scope(taken, set(), is_local=bool(function))
            if not self._new_code.is_harmless(item, scopes[position], siblings):
                return False
        return True

    def _statement(self, old: Item, new: Item, parents: Sequence[Item]) -> bool:
        if names := statements.imported(old):
            more = statements.imported(new) - names
            if self._path.endswith(".go"):
                keeps_sources = {*tokens(old)} <= {*tokens(new)}
            else:
                keeps_sources = _source(old, more) == _source(new, more)
            keeps_names = keeps_sources and names <= statements.imported(new)
            return keeps_names and self._new_code.may_import(more)
        return self._parts(old, new, [*parents, old], may_be_table=True)

    def _parts(self, old: Item, new: Item, parents: Sequence[Item], *, may_be_table: bool) -> bool:
        if len(old) != len(new) or shape(old) != shape(new):
            return False
        for index, (one, other) in enumerate(zip(old, new, strict=True)):
            if one == other:
                continue
            if isinstance(one, str) or isinstance(other, str):
                return False
            callee = callee_of(old, index)
            is_whole = not re.match(r"\[\]|\. (slice|first|take|include)", shape(old[index + 1 :]))
            is_operand = {"-", "if", "not", "=="}.intersection(old[:index])
            is_plain = is_whole and not is_operand and (not callee or re.fullmatch(tables.WRAPPER, callee))
            if not self._group(one, other, parents, callee, may_be_table=may_be_table and bool(is_plain)):
                return False
        return True

    def _group(
        self, old: Group, new: Group, parents: Sequence[Item], callee: str, *, may_be_table: bool
    ) -> bool:
        if old.kind == BLOCK:
            return self.block(old, new, parents)
        if old.kind == DECORATORS:
            added = _added(old, new, lambda one, other: self._parts(one, other, parents, may_be_table=True))
            return added is not None and all(re.match(_CASE_DECORATOR, " ".join(tokens(d))) for _, d in added)
        is_list = not callee or re.fullmatch(tables.VARIADIC, callee)
        if len(old.items) == len(new.items):
            return all(
                self._parts(
                    one, other, parents, may_be_table=may_be_table and (not is_list or _names_cases(one))
                )
                for one, other in zip(old.items, new.items, strict=True)
            )
        rows = [row for _, row in _added(old, new, eq) or ()]
        if not (rows and is_list and may_be_table):
            return False
        if any(statements.assigns(self._path, row) for row in rows):
            return False
        return tables.are_new_rows(rows, old.items) and self._holds_cases(parents)

    def _holds_cases(self, parents: Sequence[Item]) -> bool:
        """Return True if the list in the last of `parents` is a table of cases."""
        item = parents[-1]
        function = _function_in(parents[:-1])
        names = statements.assigned(item)
        if tables.runs_cases(item) or (item[0] == "return" and has("Parameters|DataProvider", function[:1])):
            return True
        if item[0] == "return":
            names = [statements.declared(function)]
            function = ()
        elif re.match(r"module \. exports =|export default ", shape(item)):
            names = [PurePosixPath(self._path).stem]
        if len(names) != 1 or not names[0]:
            return False
        if function:
            return tables.is_iterated(names[0], [Group(BLOCK, (function,))])
        self._tables += 1
        if self._tables > TABLES_MAX:
            return False
        return tables.is_iterated(names[0], [self._file, *self._surroundings.readers(self._path)])


def _added(old: Group, new: Group, extends: Callable[[Item, Item], bool]) -> list[tuple[int, Item]] | None:
    """Return each new item with the number of old ones before it, or None if an old one has no successor."""
    position = 0
    added = []
    for item in new.items:
        if position < len(old.items) and (old.items[position] == item or extends(old.items[position], item)):
            position += 1
        else:
            added.append((position, item))
    return added if position == len(old.items) else None


def _function_in(parents: Sequence[Item]) -> Item:
    """Return the innermost function or test, or nothing."""
    inner = (each for each in reversed(parents) if "class" not in each and "mod" not in each)
    return next((each for each in inner if statements.is_test(each) or statements.declared(each)), ())


def _read_from(body: Group, position: int) -> set[str]:
    """Return the names whose values at `position` a function may still read."""
    names: set[str] = set()
    for item in reversed(body.items[position:]):
        assigned = statements.assigned(item) if "=" in item else []
        names.difference_update(assigned)
        names |= statements.words_in(item[len(statements.target(item)) :] if assigned else item)
    closures = (item for item in body.items[:position] if has("def|lambda|func|function|=>|global|do", item))
    return names.union(*map(statements.variables, closures))


def _expects_failure(item: Item) -> bool:
    header = " ".join(tokens(item, with_blocks=False))
    is_declared = re.search(r"Test \(\) expected|throws \(\)", header)
    return (
        bool(is_declared) or statements.is_assertion(item) or has(_EXPECTS_FAILURE, item, with_blocks=False)
    )


def _names_cases(entry: Item) -> bool:
    """Return True for an entry such as `valid: [...]`."""
    return entry[1:2] == (":",) and bool(re.search(tables.CASES, str(entry[0])))


def _source(item: Item, ignored: set[str]) -> list[str]:
    """Return the words of an import, without the `ignored` names."""
    return sorted(token for token in tokens(item) if re.search(r"[\w.]", token) and token not in ignored)
