"""Tell whether a new statement leaves the old tests around it alone. Only a few kinds of statement do."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from tessera.swarm.gates.additions import calls, statements
from tessera.swarm.gates.additions.outline import Group, Item, children, descendants, has, shape, tokens
from tessera.swarm.gates.additions.surroundings import Surroundings

# Names and annotations that a test runner looks for
_HOOK: Final = (
    r"(?i:(async)?(set_?up|tear_?down)\w*|(before|after)_?(each|all|class)?)|pytest\w+|__\w+|load_tests"
    r"|collect_ignore\w*|TestMain|init|run|failureException|Rule|RegisterExtension|Override"
)
_CONTROL: Final = rf"(if|with|async with) |\{{;\}}$|{statements.LOOP}"


class Scope(NamedTuple):
    """The place of a new statement."""

    taken: Collection[str]  # the names that old code may read from here on
    own: set[str]  # the variables that new statements have defined so far
    is_local: bool  # it is inside a function


class NewCode:
    """Judges the statements that are added to one file."""

    def __init__(self, path: str, old: Group, surroundings: Surroundings) -> None:
        self._path = path
        self._surroundings = surroundings
        self._variables = statements.variables((old,))
        self._assignments_are_local = path.endswith((".py", ".rb"))

    def is_harmless(self, item: Item, scope: Scope, siblings: Collection[str] = ()) -> bool:
        """Return True for a test, an assertion, or a definition that only new code uses.

        `siblings` are the names that old statements declare in the same block.
        """
        name = statements.declared(item)
        if name and name in siblings:
            return False
        if statements.is_suite(item):
            return self._is_separate_suite(item)
        if statements.is_test(item):
            return not statements.leaks(item) and not (scope.is_local and self._disturbs_parent(item))
        if names := statements.imported(item):
            return self.may_import(names)
        if name:
            is_hook = has(_HOOK, item, with_blocks=False) or has("name", item[: item.index(name)])
            is_fresh = name not in self._variables and self._may_define([name], scope)
            return is_fresh and not (is_hook or statements.leaks(item) or statements.calls_outside(item))
        return not statements.interferes(item) and self._is_harmless_step(item, scope)

    def may_import(self, names: Collection[str]) -> bool:
        """Return True if only new code uses the imported `names`."""
        is_used = all(self._surroundings.is_used(name) and not re.fullmatch(_HOOK, name) for name in names)
        return is_used and self._variables.isdisjoint(names)

    def _is_harmless_step(self, item: Item, scope: Scope) -> bool:
        text = shape(item)
        if has("return|break|continue", item, with_blocks=False) or statements.leaks(item):
            return False
        if not scope.own.issuperset(statements.mutated(item)):
            return False
        if re.match(_CONTROL, text):
            return self._is_harmless_control(item, scope)
        value = item[len(statements.target(item)) + 1 :]
        if calls.assigns(self._path, value):
            return False
        if statements.target(item):
            return self._is_harmless_assignment(item, scope)
        if statements.is_assertion(item):
            return True
        return item[0] in scope.own or bool(re.fullmatch(r"# include <.*>", text))

    def _is_harmless_assignment(self, item: Item, scope: Scope) -> bool:
        names = statements.assigned(item)
        left = statements.target(item)
        if not names:
            return left[0] in scope.own
        operator, *value = item[len(left) :]
        is_declaration = operator == ":=" or left[0] not in names or self._assignments_are_local
        if operator not in ("=", ":=") or "=" in value or not is_declaration:
            return scope.own.issuperset(names) and "=" not in value
        if shape(value).endswith("()") or shape(value) in ("[]", "{}"):  # other values may be aliases
            scope.own.update(names)
        return self._may_define(names, scope)

    def _is_harmless_control(self, item: Item, scope: Scope) -> bool:
        """Judge a new loop, condition or `with` statement by the names that it binds and by its body."""
        header = " ".join(tokens(item, with_blocks=False))
        bound = (
            re.findall(r"\bfor (.*?) in |\bas (\w+)|(\w+) :=", header) if self._assignments_are_local else []
        )
        if any(name in scope.taken for groups in bound for name in " ".join(groups).split()):
            return False
        body = list(children(item))
        if not body or ("=" in item and ":=" not in item):
            return False
        if re.match(r"with .*[rR]aises", shape(item)) and len(body) == 1:
            return not statements.target(body[0])
        inner = scope if self._assignments_are_local else scope._replace(taken=())
        return all(not statements.declared(each) and self.is_harmless(each, inner) for each in body)

    def _is_separate_suite(self, item: Item) -> bool:
        """Return True for a new group of tests. Its hooks and definitions apply only to those."""
        scope = Scope((), set(), is_local=True)

        def is_separate(child: Item) -> bool:
            if statements.is_suite(child):
                return all(map(is_separate, children(child)))
            if statements.is_test(child) or statements.imported(child):
                return True
            if statements.declared(child):
                return not statements.calls_outside(child)
            if statements.assigned(child) or re.match(r'(before|after|let|var|subject|"")', shape(child)):
                is_opaque = has("=>", child) and not any(children(child))
                return not (is_opaque or statements.interferes(child) or statements.calls_outside(child))
            return self.is_harmless(child, scope)

        is_fresh = statements.declared(item) not in self._variables
        has_tests = any(map(statements.is_test, descendants(item)))
        leaks = statements.leaks(item) or self._assigns_outside(item)
        return is_fresh and has_tests and is_separate(item) and not leaks

    def _disturbs_parent(self, subtest: Item) -> bool:
        return (
            statements.interferes(subtest)
            or self._assigns_outside(subtest)
            or statements.calls_outside(subtest)
        )

    def _assigns_outside(self, item: Item) -> bool:
        """Return True if `item` assigns an old variable without declaring it."""
        outer = set() if self._assignments_are_local else set(self._variables)
        for statement in descendants(item):
            if statement[1:2] == ("=",) and statement[0] in outer:
                return True
            outer.difference_update(statements.assigned(statement))
            if statement[0] in ("let", "var"):
                outer.difference_update(statement[1:2])
        return False

    def _may_define(self, names: Sequence[str], scope: Scope) -> bool:
        """Return True if `names` shadow nothing. A name that no new code uses is meant for something else."""
        return all(
            name not in scope.taken
            and self._surroundings.is_used(name)
            and (
                scope.is_local
                or not (re.fullmatch(_HOOK, name) or self._surroundings.is_shared(name, self._path))
            )
            for name in names
        )
