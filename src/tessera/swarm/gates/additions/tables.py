"""Tell tables of cases from other lists, by what the code does with them.

A new row cannot affect the others if each row is tested in turn. It can if the list is searched, compared or
passed on as a whole, as are lists of skipped tests, accepted results and inputs.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from tessera.swarm.gates.additions import statements
from tessera.swarm.gates.additions.outline import (
    DECORATORS,
    Group,
    Item,
    callee_of,
    children,
    descendants,
    has,
    shape,
    tokens,
)

CASES: Final = r"(?i)case|tests|example|valid|vector|scenario"
# Calls that test each element of a list, or that only build or wrap the list
PROVIDER: Final = r"parametri[sz]e|expand|each|params|(Csv|Value|Method)Source|Parameters|Values"
VARIADIC: Final = r"of|asList|listOf|Values"
WRAPPER: Final = rf"{PROVIDER}|{VARIADIC}|for|fixture|enumerate|entries|sorted|list|tuple|freeze"
_READER: Final = (
    r"(?i:\w*(load|read|pars|unmarshal|decode|split)\w*)|open|from_str|keys|values|sizeof|len|range"
)
_SEARCH: Final = r"includes?|has|[cC]ontains\w*|get|index\w*|find|some|any|slice|first|last|take|pop"


def runs_cases(item: Item) -> bool:
    """Return True if `item` is a parametrized test, or a loop that tests all of its elements."""
    if not re.match(statements.LOOP, shape(item)) or statements.is_test(item) or statements.is_suite(item):
        return has(PROVIDER, item, with_blocks=False) and not statements.target(item)
    is_testing = any(statements.is_assertion(each) or statements.is_test(each) for each in descendants(item))
    is_testing = is_testing or has(r"assert\w*!?|expect|it|test|\w*[eE]qual|raise|throw|panic!|exit", item)
    return is_testing and not (shape(item).startswith(("for ", "while ")) and _stops_early(item))


def is_iterated(name: str, files: Sequence[Group]) -> bool:
    """Return True if `files` test each element of the variable or file `name`, and do nothing else with it.

    The value is followed through assignments and the results of functions.
    """
    found = False
    indexes = {"i"}  # the variables of the loops over it
    everything = [entry for file in files for entry in _with_functions((file,), ())]
    followed: list[tuple[str, Item]] = [(name, ())]  # each name, with the function to which it is local
    for each, scope in followed:
        for item, function in _with_functions(scope, scope) if scope else everything:
            text = _marked(item, each, is_origin=each == name)
            text = re.sub(r"sizeof \(\) § \[\]|plan \(\) .*", "", text)
            for index in indexes:
                text = text.replace(f"§ [] {index} ,", "")
            if "§" not in text or each in (*statements.assigned(item), statements.declared(item)):
                continue
            if _is_consulted(item, text) or not (statements.imported(item) or _is_kept_whole(item, each)):
                return False
            if runs_cases(item):
                found = True
                indexes.update(re.findall(r"(\w+)(?: ,)? (?:in|of|:?=|=>) ", text))
            else:
                followed += [entry for entry in _receivers(item, function) if entry not in followed]
    return found


def are_new_rows(added: Sequence[Item], old: Sequence[Item]) -> bool:
    """Return True if none of the `added` rows replaces one of `old`, is skipped, or runs other code."""
    keys = set(map(_key, old)) - {""}
    for row in added:
        flat = list(tokens(row))
        fields = [flat[index - 1] for index, token in enumerate(flat) if token in (":", "=", "=>")]
        if any(re.fullmatch(r'(?i)"?(skip|only|focus|solo|todo)"?', field) for field in fields):
            return False
        if _key(row) in keys or (keys and not _key(row)):
            return False
        if statements.interferes(row):
            return False
    return True


def _key(row: Item) -> str:
    """Return the key of a mapping's entry, or an empty string."""
    end = next((index for index, part in enumerate(row) if part in (":", "=>")), 0)
    return " ".join(re.sub(r'^"(.+)"$', r"\1", token) for token in tokens(row[:end]))


def _stops_early(item: Item) -> bool:
    inner = (child for child in children(item) if not statements.is_test(child))
    return any("break" in child or "return" in child or _stops_early(child) for child in inner)


def _with_functions(item: Item, function: Item) -> Iterator[tuple[Item, Item]]:
    """Yield each statement in `item` with the function or test that contains it."""
    for child in children(item):
        yield child, function
        is_function = statements.is_test(child) or (statements.declared(child) and "class" not in child)
        yield from _with_functions(child, child if is_function else function)


def _marked(item: Item, name: str, *, is_origin: bool) -> str:
    """Return the tokens of `item` outside its blocks, with `§` for `name` and for paths that end in it."""
    path = re.compile(rf'"(.*/)?{re.escape(name)}(\.\w+)?"')
    found = []
    for token in tokens(item, with_blocks=False):
        if token == name or (is_origin and path.fullmatch(token)):
            found.append("§")
        else:
            found.append(shape([token]))
    return " ".join(found).replace(name.replace(".", " . "), "§") if "." in name else " ".join(found)


def _is_consulted(item: Item, text: str) -> bool:
    """Return True if a statement searches, indexes or compares the value that `text` marks."""
    if re.search(rf'§ (\. ({_SEARCH}) |\[\] (?!"" ,))|(-|\b(dict|Map|any|zip|{_SEARCH}) \(\)) §', text):
        return True
    if re.search(r"\bin [^,]*§|\{\} [^,]* : .*\bfor\b", re.sub(r"\b(for .*?) in ", r"\1 ", text)):
        return True
    return statements.is_assertion(item)


def _is_kept_whole(item: Item, name: str) -> bool:
    """Return False if `name` is subtracted, becomes an element, or is passed to an unknown function."""
    for index, part in enumerate(item):
        if name not in tokens([part], with_blocks=False):
            continue
        if "-" in item[:index]:
            return False
        if isinstance(part, str):
            continue
        is_known = part.kind == DECORATORS or re.fullmatch(f"{WRAPPER}|{_READER}", callee_of(item, index))
        for inner in (each for each in part.items if name in tokens(each, with_blocks=False)):
            is_spread = part.kind == "[]" and ("for" in inner or inner[0] in ("*", "."))
            is_path = "/" in inner
            if not ((is_known or is_spread or is_path) and _is_kept_whole(inner, name)):
                return False
    return True


def _receivers(item: Item, function: Item) -> list[tuple[str, Item]]:
    """Return the names to which a statement passes a value on, each with the function that it is local to."""
    if item[0] in ("return", "yield"):
        return [(name, ()) for name in [statements.declared(function)] if name]
    text = " ".join(tokens(item, with_blocks=False))
    names = [*statements.assigned(item)[:1], *re.findall(r"(?:\bas|&) (\w+)", text)]
    if re.match(r"import \w+ from ", text):
        names += statements.imported(item)
    return [(name, function) for name in names if name != "err"]
