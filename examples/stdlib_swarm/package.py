"""Package-level analysis: source files, combined statistics and the import graph."""

from __future__ import annotations

import sys
import sysconfig
from collections.abc import Iterable, Sequence
from graphlib import CycleError, TopologicalSorter
from pathlib import Path
from typing import Final, Literal, TypedDict

from examples.stdlib_swarm.study import Facts, Function

LIBRARY: Final = Path(sysconfig.get_path("stdlib"))
TESTS: Final = frozenset({"test", "tests", "idle_test"})  # directories that contain a package's tests


class Graph(TypedDict):
    """The import graph of some of a package's modules."""

    edges: list[list[str]]  # [importer, imported]


class Package(TypedDict):
    """Statistics for one package."""

    package: str
    files: int
    lines: int
    functions: int
    classes: int
    public: int
    documented: int
    longest: Function | None
    hardest: Function | None
    modules: list[Facts]  # per-module imports are cleared here and aggregated in `imports`
    imports: dict[str, int]  # external package -> number of modules that import it
    edges: int
    circle: list[str]
    missing: int  # number of files whose analysis failed
    refused: str | None  # the reviewer's note, if the reviewer rejected the package


def files_of(package: str) -> list[str]:
    """Return a package's sorted source files, relative to the standard library, or [] if it has none.

    Tests are excluded because many installations omit them. The name is checked against
    `sys.stdlib_module_names`, so a brief cannot select files outside the standard library.
    """
    if package not in sys.stdlib_module_names:
        return []
    directory, single = LIBRARY / package, LIBRARY / f"{package}.py"
    found = directory.rglob("*.py") if directory.is_dir() else [single] if single.is_file() else []
    files = (path.relative_to(LIBRARY) for path in found)
    return sorted(file.as_posix() for file in files if TESTS.isdisjoint(file.parts[1:]))


def module_of(file: str) -> tuple[str, bool]:
    """Return a file's module name, and True if that module is a package."""
    parts = file.removesuffix(".py").split("/")
    is_package = parts[-1] == "__init__"
    return ".".join(parts[:-1] if is_package else parts), is_package


def graph(modules: Iterable[Facts], package: str) -> Graph:
    """Return the graph of imports within a package."""
    known = {module_of(file)[0] for file in files_of(package)}
    edges: set[tuple[str, str]] = set()
    for facts in modules:
        inside = {_nearest(name, known) for name in facts["imports"]}
        edges.update((facts["module"], name) for name in inside if name and name != facts["module"])
    return Graph(edges=[list(edge) for edge in sorted(edges)])


def merge(package: str, modules: Sequence[Facts], graphs: Sequence[Graph], missing: int = 0) -> Package:
    """Combine per-module statistics into statistics for the package."""
    edges = sorted({(start, end) for graph in graphs for start, end in graph["edges"]})
    outside: dict[str, int] = {}
    for facts in modules:
        for name in {name.split(".")[0] for name in facts["imports"]} - {package}:
            outside[name] = outside.get(name, 0) + 1
    return Package(
        package=package,
        files=len(modules),
        lines=sum(facts["lines"] for facts in modules),
        functions=sum(facts["functions"] for facts in modules),
        classes=sum(facts["classes"] for facts in modules),
        public=sum(facts["public"] for facts in modules),
        documented=sum(facts["documented"] for facts in modules),
        longest=max(_known(modules, "longest"), key=lambda function: function["lines"], default=None),
        hardest=max(_known(modules, "hardest"), key=lambda function: function["complexity"], default=None),
        modules=[{**facts, "imports": []} for facts in modules],
        imports=outside,
        edges=len(edges),
        circle=_import_cycle(edges),
        missing=missing,
        refused=None,
    )


def _known(modules: Iterable[Facts], which: Literal["longest", "hardest"]) -> list[Function]:
    return [function for facts in modules if (function := facts[which]) is not None]


def _nearest(name: str, known: set[str]) -> str:
    """Return the longest dotted prefix of `name` that is a known module, or an empty string."""
    while name and name not in known:
        name = name.rpartition(".")[0]
    return name


def _import_cycle(edges: Sequence[tuple[str, str]]) -> list[str]:
    """Return an import cycle that starts and ends with the same module, or [] if there is none."""
    sorter: TopologicalSorter[str] = TopologicalSorter()
    for start, end in edges:
        sorter.add(start, end)
    try:
        sorter.prepare()
    except CycleError as found:
        return [str(name) for name in reversed(found.args[1])]  # CycleError lists imported modules first
    return []
