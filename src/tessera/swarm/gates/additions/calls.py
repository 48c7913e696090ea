"""Find the calls by which code may change what a later test sees. A method's name starts with a dot."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from tessera.swarm.gates.additions import statements
from tessera.swarm.gates.additions.outline import Item, children, has, shape, tokens

# Keywords, test frameworks, and the standard ways to build or inspect a value
_HARMLESS: Final = (
    r"if|for|in|not|and|or|is|return|async|func|function|import|require|cfg|derive|describe|context|it|test"
    r"|\.?(assert\w*!?|expect|raises|approx|param|parametrize|fixture|dataclass|(static|class)method|each)"
    r"|(ASSERT|EXPECT)_\w+|(RUN_)?TEST\w*|(before|after)(Each|All)?|let|subject|eq|be_\w+"
    r"|\.(to([A-Z_]\w*)?|not_to|should(_not)?|\w*[eE]quals?|ok|is([A-Z_]\w*)?|throws|True|False|Nil|NoError)"
    r"|\.(Errorf?|Fatalf?|Run|test|describe|forEach|subTest|end|of|asList|repeat|join|unwrap|len|size)"
    r"|len|str|repr|int\d*|float\d*|bool|bytes?|list|tuple|dict|(frozen)?set|range|sorted|isinstance|type|abs"
    r"|\.?(Decimal|Fraction|Path|date|datetime|timedelta)|Date|Map|Set|BigInt|Symbol|Some|Ok|Err"
)
_FUNCTION: Final = r"(before|after|subject|let \()|[^=]*= (async )?(function|lambda|\S+ =>)"


def made_by(path: str, items: Iterable[Item], *, with_blocks: bool = True) -> set[str]:
    """Return what `items` call, and the operators with a side effect that they use."""
    found: set[str] = set()
    for item in items:
        text = shape(list(tokens(item, with_blocks=with_blocks))).replace(". ", ".")
        found.update(re.findall(r"(\.?\b\w+!?)(?: \? \.| (?:[:<][^()]{0,80}> )?)\(\)", text))
        found.update(re.findall(r"\b(?:del|delete|yield)\b|\+ \+|- -|\.\w+ [-+*/|&]?= ", text))
        if path.endswith(".py"):
            found.update(re.findall(r"@ (?!pytest )(?:\.?\w+ )*?(\.?\w+) ,", text))
        if path.endswith(".rb"):
            found.update(re.findall(r"\.[a-z]\w*", text))
        found.discard(statements.declared(item))
    return {name for name in found if not re.fullmatch(_HARMLESS, name)}


def assigns(path: str, expression: Item) -> bool:
    """Return True if `expression` contains an assignment."""
    return has(":=" if path.endswith((".py", ".kt")) else "[-+:]?=", expression, with_blocks=False)


def made_at_once(path: str, item: Item) -> set[str]:
    """Return the calls of a statement, without those in the tests, hooks and functions that it defines."""
    if not statements.is_suite(item) and (statements.is_test(item) or re.match(_FUNCTION, shape(item))):
        return set()
    found = made_by(path, [item], with_blocks=False)
    if statements.declared(item) and "class" not in item:
        return found
    return found.union(*(made_at_once(path, child) for child in children(item)))


def made_for_results(path: str, items: Iterable[Item]) -> set[str]:
    """Return what `items` call in order to keep or test its result."""
    users = (
        each for each in items if statements.assigned(each) or statements.is_assertion(each) or "if" in each
    )
    return made_by(path, users, with_blocks=False)
