"""Pure functions that compute statistics for one source file from its syntax tree."""

from __future__ import annotations

import ast
from typing import TypedDict

Definition = ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef

# Nodes that add a path through a function. Unreachable branches are counted too.
BRANCHES = (
    ast.If, ast.IfExp, ast.For, ast.AsyncFor, ast.While, ast.ExceptHandler, ast.comprehension, ast.match_case,
    ast.Assert,
)  # fmt: skip


class Function(TypedDict):
    """A function's qualified name, length and cyclomatic complexity."""

    name: str
    lines: int
    complexity: int


class Facts(TypedDict):
    """Statistics for one module. All values are plain JSON, because they are submitted as a task's output."""

    module: str
    lines: int
    functions: int
    classes: int
    public: int  # the module itself and its public functions, methods and classes
    documented: int  # number of public names that have a docstring
    longest: Function | None
    hardest: Function | None
    imports: list[str]
    problem: str | None  # the exception name, if the file could not be parsed


def study(source: bytes, module: str, is_package: bool = False) -> Facts:
    """Return a module's statistics. A parse error is reported in `problem` instead of being raised."""
    facts = Facts(
        module=module,
        lines=len(source.splitlines()),
        functions=0,
        classes=0,
        public=0,
        documented=0,
        longest=None,
        hardest=None,
        imports=[],
        problem=None,
    )
    try:
        tree = ast.parse(source)
    except (SyntaxError, ValueError, RecursionError) as error:
        facts["problem"] = type(error).__name__
        return facts

    found = Definitions(module)
    found.visit(tree)
    documentable: list[ast.Module | Definition] = [tree, *found.public]
    functions = [_function(name, node) for name, node in found.all if not isinstance(node, ast.ClassDef)]
    facts["functions"] = len(functions)
    facts["classes"] = len(found.all) - len(functions)
    facts["public"] = len(documentable)
    facts["documented"] = sum(ast.get_docstring(node, clean=False) is not None for node in documentable)
    facts["longest"] = max(functions, key=lambda function: function["lines"], default=None)
    facts["hardest"] = max(functions, key=lambda function: function["complexity"], default=None)
    facts["imports"] = imports(tree, module, is_package)
    return facts


class Definitions(ast.NodeVisitor):
    """A visitor that collects functions and classes with their qualified names.

    A definition is public if no part of its name starts with an underscore and it is not nested in a
    function.
    """

    def __init__(self, module: str) -> None:
        self.all: list[tuple[str, Definition]] = []
        self.public: list[Definition] = []
        self._name = module
        self._is_public = True

    def visit_ClassDef(self, node: ast.ClassDef) -> None:
        """Visit a class, whose members may be public."""
        self._enter(node, holds_public=True)

    def visit_FunctionDef(self, node: ast.FunctionDef) -> None:
        """Visit a function, whose nested definitions are private."""
        self._enter(node, holds_public=False)

    def visit_AsyncFunctionDef(self, node: ast.AsyncFunctionDef) -> None:
        """Visit a coroutine function, whose nested definitions are private."""
        self._enter(node, holds_public=False)

    def _enter(self, node: Definition, holds_public: bool) -> None:
        outside = self._name, self._is_public
        self._name = f"{self._name}.{node.name}"
        is_public = self._is_public and not node.name.startswith("_")
        self.all.append((self._name, node))
        if is_public:
            self.public.append(node)
        self._is_public = is_public and holds_public
        self.generic_visit(node)
        self._name, self._is_public = outside


def imports(tree: ast.AST, module: str, is_package: bool = False) -> list[str]:
    """Return the sorted absolute names that a module imports.

    In `from a import b`, `b` may be a submodule or an attribute. Within the module's own package this returns
    `a.b` and leaves the distinction to the caller.
    """
    names: set[str] = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            names.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = _absolute(node, module, is_package)
            own = base.split(".")[0] == module.split(".")[0]
            names.update(
                f"{base}.{alias.name}" if own and alias.name != "*" else base for alias in node.names
            )
    return sorted(names - {"__future__"})


def complexity(function: ast.AST) -> int:
    """Estimate cyclomatic complexity as the number of branches plus one."""
    branches = 1
    for node in ast.walk(function):
        if isinstance(node, BRANCHES):
            branches += 1
        elif isinstance(node, ast.BoolOp):
            branches += len(node.values) - 1
    return branches


def _function(name: str, node: Definition) -> Function:
    lines = (node.end_lineno or node.lineno) - node.lineno + 1
    return Function(name=name, lines=lines, complexity=complexity(node))


def _absolute(node: ast.ImportFrom, module: str, is_package: bool) -> str:
    """Resolve the module of a `from … import` statement to an absolute name."""
    if not node.level:
        return node.module or ""
    parts = module.split(".")
    above = parts[: len(parts) - node.level + is_package]
    return ".".join([*above, *([node.module] if node.module else [])])
