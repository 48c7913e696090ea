"""Tell what a statement is, and which names it defines. Most patterns apply to its `shape`."""

from __future__ import annotations

import re
from itertools import pairwise
from typing import Final

from tessera.swarm.gates.additions.outline import Item, children, has, shape, tokens
from tessera.swarm.gates.names import words

LOOP: Final = r"(?:async )?(?:for|while) |.* \. (?:forEach|for_each|each\w*)\b"
_INTERFERES: Final = (
    r"\b(?:(?i:\w*(?:mock|monkeypatch|stub|spy|xfail)\w*|\w*skip(?:if|unless|test|now|f)?)|patch(?= [(.])"
    r"|setattr|receive|EXPECT_CALL|_?[eE]xit|globals|__dict__|defineProperty|recover|assume\w*)\b"
)
_ASSERTION: Final = (
    r"(?:await |(?:self|this|Assert\w*) \. )?"
    r"(?:(?i:(?:\w+_)?(?:assert|refute)\w*|(?:check|verify)(?:_\w+)?|(?:expect|test)_\w+)!? (?!\.)"
    r"|(?:expect|REQUIRE|RUN_TEST|ok|same|\w*[eE]qual|(?:check|verify|test)[A-Z]\w*) [({]"
    r"|(?:assert|require) \. \w+ \("
    r"|\w*t \. (?:\w*(?:[eE]quals?|[sS]ame|[tT]hrows?|[mM]atch)"
    r"|ok|notOk|is|not|true|false|Errorf?|Fatalf?) \()"
    r"|[^{]* \. (?:should|should_not|must_\w+|wont_\w+) "
)
_TEST: Final = (
    r"(?:await )?(?:\w+ \. (?:test|Run)|it|test|specify|scenario|TEST\w*)(?: \. (?:each|concurrent))* [(\"{]"
)
_TITLED_CALLBACK: Final = r'(?!before|after|fit )\w+ \(\) "" , .*(?:=>|function)'
_SUITE: Final = (
    r"(?:RSpec \. )?(?:describe|context|suite)(?: \. each)? [^.=]|class (?:Test|\w+Test)|mod \w*test"
)
_DECLARATION: Final = (
    r"(?:pub \(\) )?(?:\w+ )*?"
    r"(?:def|class|function|func(?: \(\))?|fn|fun|type|struct|enum|interface|mod) (\w+) (?!\.)"
    r"|(?!(?:if|for|while|else|with|return|async) )(?:@ \w+ (?:\(\) )?)*\w[\w<>,.?\[\] ]*(?<!\.) (\w+) \(\)"
    r"(?: throws [\w ,.]+)? \{;\}$"
)
_KEYWORDS: Final = {"const", "let", "var", "val", "mut", "ref", "static", "final", "export", "pub", "_"}


def is_assertion(item: Item) -> bool:
    """Return True if `item` calls an assertion of a known framework, or a helper that is named like one."""
    return bool(re.match(_ASSERTION, shape(item))) and not target(item)


def is_test(item: Item) -> bool:
    """Return True if `item` declares one test or subtest."""
    name = declared(item)
    if not name:
        has_title = re.match(_TITLED_CALLBACK, shape(list(tokens(item, with_blocks=False))))
        return bool(re.match(_TEST, shape(item)) or (has_title and any(map(is_assertion, children(item)))))
    header = item[: item.index(name)]
    is_marked = has(r"(Parameterized|Repeated)?Test|test|rstest|test_case", header)
    is_named = re.match(r"test|Test(?!Main$)|Fuzz|Example|Benchmark", name)
    is_other = has("fixture|Before.*|After.*", header) or {"class", "mod", "type"}.intersection(header)
    return bool(is_marked or is_named) and not is_other


def is_suite(item: Item) -> bool:
    """Return True if `item` groups tests."""
    is_class = "class" in item and any(map(is_test, children(item)))
    return is_class or bool(re.match(_SUITE, shape(item)))


def declared(item: Item) -> str:
    """Return the name of the function or type that `item` declares, or an empty string."""
    text = shape(item)
    match = re.match(_DECLARATION, text)
    return match[1] or match[2] if match and re.search(r"\{;?\}| : ", text) else ""


def target(item: Item) -> Item:
    """Return the left side of an assignment, or nothing for any other statement."""
    if re.match(r"(if|for|while|with|def) ", shape(item)):
        return ()
    operators = (index for index, part in enumerate(item) if re.fullmatch(r"[-+*/|&:]?=", shape([part])))
    return item[: next(operators, 0)]


def assigned(item: Item) -> list[str]:
    """Return the variables that `item` assigns. Assigning an attribute or an element does not count."""
    left = target(item)
    if ":" in left:
        left = left[: left.index(":")]
    if re.fullmatch(r"\w+ .*(?<![.,]) \w+( \[\])?|\w+ \w+( \[\])?", shape(left)) and left[1] != ",":
        return [part for part in left if isinstance(part, str)][-1:]  # it follows its type
    if left and left[0] not in _KEYWORDS and re.search(r"[.*@$]|::|\w [\[(]", shape(left)):
        return []
    return [token for token in tokens(left) if token.isidentifier() and token not in _KEYWORDS]


def imported(item: Item) -> set[str]:
    """Return the names that `item` imports, which include `*` for all. Other statements import none."""
    text = shape(item)
    flat = [*tokens(item), ","]
    if re.fullmatch(r"(const|let|var) \S+ = require \(\)", text):
        return set(assigned(item))
    if re.fullmatch(r'import \(\)|(import|require) ""', text):
        return _package_names(flat[1:])
    if not re.match(r"(import|from|use) ", text):
        return set()
    last = (token for token, following in pairwise(flat) if following in (",", "from"))
    return {name for name in last if name.isidentifier() or name == "*"}


def words_in(item: Item) -> set[str]:
    """Return the identifiers in `item`, including those in strings."""
    return words(" ".join(tokens(item)))


def variables(item: Item) -> set[str]:
    """Return the identifiers in `item`, apart from attributes and strings."""
    pairs = pairwise(["", *tokens(item)])
    return {name for previous, name in pairs if name.isidentifier() and previous not in (".", "::")}


def interferes(item: Item) -> bool:
    """Return True if `item` may replace code, or end a test early."""
    return bool(re.search(_INTERFERES, shape(list(tokens(item)))))


def assigns(path: str, expression: Item) -> bool:
    """Return True if `expression` contains an assignment."""
    return has(":=" if path.endswith((".py", ".kt")) else "[-+:]?=", expression, with_blocks=False)


def _package_names(flat: list[str]) -> set[str]:
    """Return the names for the quoted paths in `flat`: the alias before each, or else its last part."""
    entries = re.findall(r'(?:([\w.]+) )?"(?:[^" ]*/)??([^"/ ]+?)(?:[./]v\d+)?"', " ".join(flat))
    return {alias or name for alias, name in entries}
