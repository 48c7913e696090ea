"""Tell whether a new statement lets the old tests around it run as before. Side effects are left to runs."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from tessera.swarm.gates.additions import statements
from tessera.swarm.gates.additions.outline import Group, Item, children, has, shape, tokens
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
            return name not in self._variables
        if statements.is_test(item):
            return not (scope.is_local and statements.interferes(item))
        if names := statements.imported(item):
            return self.may_import(names)
        if name:
            return name not in self._variables and name not in scope.taken
        return not statements.interferes(item) and self._is_harmless_step(item, scope)

    def may_import(self, names: Collection[str]) -> bool:
        """Return True if only new code uses the imported `names`."""
        is_used = all(self._surroundings.is_used(name) and not re.fullmatch(_HOOK, name) for name in names)
        return is_used and self._variables.isdisjoint(names)

    def _is_harmless_step(self, item: Item, scope: Scope) -> bool:
        if has("return|break|continue", item, with_blocks=False):
            return False
        if re.match(_CONTROL, shape(item)):
            return self._is_harmless_control(item, scope)
        value = item[len(statements.target(item)) + 1 :]
        if statements.assigns(self._path, value):
            return False
        if statements.target(item):
            return self._is_harmless_assignment(item, scope)
        if statements.is_assertion(item):
            return True
        return item[0] in scope.own or bool(re.fullmatch(r"# include <.*>", shape(item)))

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
