"""No module imports itself through other modules, even inside a function or only for annotations."""

from __future__ import annotations

from graphlib import TopologicalSorter

import grimp


def test_modules_have_no_import_cycles() -> None:
    graph = grimp.build_graph("tessera", exclude_type_checking_imports=False, cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) - {module} for module in graph.modules}
    TopologicalSorter(imports).prepare()  # raises CycleError, which lists the modules of the cycle
