"""Tell what an edit changes in a test: its inputs, its expected values, or its logic.

Only a few forms of edit are recognized. All others count as changes of logic, which runs of the check judge.

Why: docs/decisions/swarm.md#tests-are-judged-by-running-them
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from difflib import SequenceMatcher
from enum import Enum, Flag, auto
from typing import Final, NamedTuple

from tessera.swarm.gates.edits import Edit
from tessera.swarm.gates.languages import ASSERTION, DATA_FILES, INEXACT, OVERRIDE, SNAPSHOTS
from tessera.swarm.gates.names import Names, words
from tessera.swarm.gates.syntax import Group, Item, is_literal, is_number, parse, tokens

EDIT_CHARS_MAX: Final = 20_000  # comparing takes quadratic time
_PLAIN: Final = r"\s+|\w+!?|[.:=&]|::|[:=]=+"  # the tokens of data, assignments and calls
_VALUE_TYPE: Final = r"(Big)?Decimal|Fraction|Some|Ok|Err|float\d*|int\d*|date|datetime|timedelta|Duration|of"
_WILDCARD: Final = r"\.[*+]|\.\.\.|\[\.\.\]"


class Effect(Flag):
    """What an edit changes."""

    NONE = 0  # it adds assertions, or follows the names and parameters that the branch changes in the code
    INPUT = auto()
    EXPECTED = auto()
    LOGIC = auto()  # such as a lost assertion, another operator or tolerance, or a mock


class _Role(Enum):
    """What a value means to its test."""

    INPUT = auto()
    EXPECTED = auto()
    LIMIT = auto()  # a bound, tolerance or pattern


class _Place(NamedTuple):
    """The surroundings of an item."""

    role: _Role
    callee: str = ""  # the function whose argument it is
    is_statement: bool = False


def effect_of(edit: Edit, names: Names) -> Effect:
    """Return what `edit` changes, in a branch that changes `names` in the code under test."""
    if edit.is_setting or edit.is_removal:
        return Effect.LOGIC
    if re.search(SNAPSHOTS, edit.path):  # it may record inputs too
        return Effect.LOGIC if _matches_more(edit.old, edit.core) else Effect.INPUT | Effect.EXPECTED
    if len(edit.old) + len(edit.core) > EDIT_CHARS_MAX:
        return Effect.LOGIC
    old = parse(edit.path, edit.old)
    new = parse(edit.path, edit.core)
    if old == new:  # a comment can be a directive
        return Effect.LOGIC
    return _Comparison(edit, names).groups(old, new, _Place(_Role.INPUT))


class _Comparison:
    """Compares the two sides of one edit, from whole statements down to tokens."""

    def __init__(self, edit: Edit, names: Names) -> None:
        self._names = names
        self._is_data = bool(re.search(DATA_FILES, edit.path))
        self._old_words = words(edit.old)
        self._new_words = words(edit.core)
        self._inputs: set[tuple[str, str]] = set()  # the replaced inputs so far

    def groups(self, old: Group, new: Group, place: _Place) -> Effect:
        """Compare two blocks or lists."""
        place = place._replace(is_statement=old.is_block)
        if _tolerances(place.callee, old) != _tolerances(place.callee, new):
            return Effect.LOGIC
        if len(old.items) == len(new.items) and not old.is_block:
            effect = self._replaced(old.items, new.items, place)
            is_other_row = not place.callee and len(_numbers(old) - _numbers(new)) > 1
            return effect | Effect.EXPECTED if is_other_row else effect
        effect = Effect.NONE
        matcher = SequenceMatcher(None, old.items, new.items, autojunk=False)
        for tag, old_start, old_end, new_start, new_end in matcher.get_opcodes():
            if tag != "equal":
                effect |= self._replaced(old.items[old_start:old_end], new.items[new_start:new_end], place)
        return effect

    def _replaced(self, old: Sequence[Item], new: Sequence[Item], place: _Place) -> Effect:
        """Pair each old item with the next new one of the same form. The others were dropped or added."""
        effect = Effect.NONE
        rest = list(new)
        added: list[Item] = []
        for item in old:
            for index, successor in enumerate(rest):
                if Effect.LOGIC not in (found := self._items(item, successor, place)):
                    effect |= found
                    added += rest[:index]
                    del rest[: index + 1]
                    break
            else:
                effect |= self._dropped(item, rest, place)
        for item in (*added, *rest):
            effect |= self._added(item, place)
        return effect

    def _items(self, old: Item, new: Item, place: _Place) -> Effect:
        if len(old) != len(new):
            return Effect.LOGIC
        effect = Effect.NONE
        role = _role_in(old, place.role)
        previous = ""
        for before, after in zip(old, new, strict=True):
            if isinstance(before, str) and isinstance(after, str):
                effect |= self._tokens(before, after, role)
            elif isinstance(before, str) or isinstance(after, str):
                return Effect.LOGIC
            elif before != after:
                effect |= self.groups(before, after, self._inside(before, previous, role))
            previous = before if isinstance(before, str) else ""
        return effect

    def _inside(self, group: Group, previous: str, role: _Role) -> _Place:
        """Return the place of the items of `group`, which follows the token `previous`."""
        is_call = previous.isidentifier() and not _has(f"{ASSERTION}|{INEXACT}", (previous,))
        is_value = re.fullmatch(_VALUE_TYPE, previous)
        takes_inputs = is_call and not is_value
        return _Place(
            _Role.INPUT if takes_inputs or group.is_block else role, previous if words(previous) else ""
        )

    def _tokens(self, old: str, new: str, role: _Role) -> Effect:
        if old == new:
            return Effect.NONE
        if all(is_literal(each) or (self._is_data and each.isidentifier()) for each in (old, new)):
            return self._values(old, new, role)
        if all(each.lower().startswith("test") for each in (old, new)):
            return Effect.INPUT
        if not all(each.isidentifier() and not is_literal(each) for each in (old, new)):
            return Effect.LOGIC
        if self._is_removed(old) and new in self._names.current:
            return Effect.NONE
        if new in self._old_words or _has(f"{ASSERTION}|{INEXACT}|{OVERRIDE}", (old, new)):
            return Effect.LOGIC
        if self._names.is_lost(old) and new in self._names.current:
            return Effect.NONE
        return Effect.INPUT | Effect.EXPECTED

    def _values(self, old: str, new: str, role: _Role) -> Effect:
        if role is _Role.LIMIT:
            is_looser = is_number(old) or new.strip("'\"") in old or _matches_more(old, new)
            return Effect.LOGIC if is_looser else Effect.INPUT | Effect.EXPECTED
        if role is _Role.INPUT:
            self._inputs.add((old, new))
            return Effect.INPUT
        echoes_input = (old, new) in self._inputs and not is_number(old)
        return Effect.INPUT if echoes_input else Effect.EXPECTED

    def _added(self, item: Item, place: _Place) -> Effect:
        """Return the effect of a new statement, argument or element."""
        names = self._names
        key = _key(item)
        flat = tuple(tokens(item))
        if _has(OVERRIDE, flat) or _role_in((key,), place.role) is _Role.LIMIT:
            return Effect.LOGIC
        if place.role is _Role.EXPECTED:
            return Effect.LOGIC if _has(ASSERTION, (place.callee,)) else Effect.EXPECTED
        if place.is_statement and not key and _has(r"assert\w*!?|expect", item[:2]):
            guards_next_line = item[-1] in ("|", "&")
            return Effect.LOGIC if guards_next_line or _has("extend|receive", item) else Effect.NONE
        if not (self._is_data or all(is_literal(each) or re.fullmatch(_PLAIN, each) for each in flat)):
            return Effect.LOGIC
        if place.is_statement and ("=" in item or ":" not in item):
            return self._added_statement(item, key)
        is_parameter = place.callee in names.touched and place.callee in names.declared
        return Effect.NONE if is_parameter or key in names.touched else Effect.INPUT

    def _added_statement(self, item: Item, key: str) -> Effect:
        """Return the effect of a new assignment to `key`, call or imported name."""
        declared = self._names.declared
        if "=" in item:
            if not key or key in self._old_words or key in declared:
                return Effect.LOGIC  # it overwrites a result, or a part of the code
            is_field = key in self._names.touched and key in item[:2]  # its brackets are outside the edit
            return Effect.NONE if is_field else Effect.INPUT
        match item:
            case (str(name),) if name in declared:
                return Effect.NONE if self._old_words else Effect.LOGIC  # a new import can shadow the code
            case (*_, str(callee), Group()) if callee.isidentifier() and not key and callee not in declared:
                return Effect.LOGIC  # it may alter a result
        return Effect.INPUT

    def _dropped(self, item: Item, instead: Sequence[Item], place: _Place) -> Effect:
        """Return the effect of losing `item`, which is none if it uses something that the branch removes."""
        is_rewritten = any(_has(ASSERTION, tuple(tokens(each))) for each in instead)
        if is_rewritten or any(isinstance(part, Group) and part.is_block for part in item):
            return Effect.LOGIC
        if place.role is _Role.EXPECTED and not (place.callee or instead):
            return Effect.INPUT | Effect.EXPECTED  # a shorter list
        is_lost_field = not (place.is_statement and "=" in item) and self._names.is_lost(_key(item))
        return Effect.NONE if is_lost_field or any(map(self._is_removed, tokens(item))) else Effect.LOGIC

    def _is_removed(self, name: str) -> bool:
        return name in self._names.declared and self._names.is_lost(name) and name not in self._new_words


def _role_in(item: Item, outer: _Role) -> _Role:
    """Return the role of the values in `item`, which is inside something with the role `outer`."""
    # A condition describes the failure, as in Go's `if got != 3 { t.Fail() }`.
    is_condition = isinstance(item[-1], Group) and item[-1].is_block and _has("[=!]==?", item)
    is_inequality = _has("===?" if is_condition else "!==?", item)
    is_slice = item[0] == ":" and is_number(str(item[-1]))
    if outer is _Role.LIMIT or is_inequality or is_slice or _has(INEXACT, (*item, _key(item))):
        return _Role.LIMIT
    return _Role.EXPECTED if is_condition or _has(ASSERTION, (*item, _key(item))) else outer


def _tolerances(callee: str, arguments: Group) -> list[str]:
    """Return the numbers that follow the compared values in a call, as in `assertEquals(a, b, 0.01)`."""
    if re.fullmatch(r"approx|(toBe|is)?[cC]loseTo|round", callee):
        compared = 1
    elif _has(ASSERTION, (callee,)):
        compared = 3 if arguments.items[:1] == (("t",),) else 2  # Go passes the test first
    else:
        return []
    return [token for item in arguments.items[compared:] for token in tokens(item) if is_number(token)]


def _numbers(row: Group) -> set[tuple[int, Item]]:
    """Return the elements of `row` that are just a number, with their positions."""
    return {(index, item) for index, item in enumerate(row.items) if is_number(str(item[0]))}


def _key(item: Item) -> str:
    """Return the name to which `item` gives a value, as in `name=1` or `"name": 1`, or an empty string."""
    end = next((index for index, part in enumerate(item) if part in ("=", ":", ":=", "=>")), 0)
    name = ["", *tokens(item[:end])][-1].strip("'\"")
    return name if words(name) else ""


def _has(pattern: str, item: Item) -> bool:
    """Return True if a token of `item`, outside any brackets, matches `pattern`."""
    return any(isinstance(part, str) and re.fullmatch(pattern, part) for part in item)


def _matches_more(old: str, new: str) -> bool:
    """Return True if an expected text has lost all its words, or gained a wildcard."""
    return not re.search(r"\w", new) or len(re.findall(_WILDCARD, new)) > len(re.findall(_WILDCARD, old))
