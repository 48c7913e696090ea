"""Start a wrapper in the check's environment, where Python's path has no packages.

The arguments are the module of its language, the observers' directory, the real program, and its arguments.
"""

from __future__ import annotations

import importlib
import importlib.util
import json
import os
import sys


def main(module: str, directory: str, argv: list[str]) -> int:
    """Import Tessera, and return the exit code of the wrapped program."""
    with open(os.path.join(directory, "settings.json"), encoding="ascii") as file:
        sys.path += json.load(file)["libraries"]
    # A sandbox may not let the directory around the package be listed.
    package = os.path.abspath(os.path.join(__file__, "../../../__init__.py"))
    spec = importlib.util.spec_from_file_location("tessera", package)
    assert spec
    assert spec.loader
    sys.modules["tessera"] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(sys.modules["tessera"])
    from tessera.repository.runners import wrappers

    return wrappers.run(importlib.import_module(module).LANGUAGE.wrappers, directory, argv)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], sys.argv[2], sys.argv[3:]))
