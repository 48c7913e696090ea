"""Run one of Tessera's Python modules inside a sandbox.

The sandbox does not have the user's home directory or `PYTHONPATH`, so the import path is passed explicitly.
"""

from __future__ import annotations

import os
import site
import sys
from pathlib import Path
from typing import Final

import msgspec

import tessera
from tessera.repository.sandbox.backend import PYTHON
from tessera.repository.sandbox.policy import Access

_SEARCH_PATH: Final = (
    *(Path(file).parents[1] for file in (tessera.__file__, msgspec.__file__)),  # editable or per-user
    *map(Path, site.getsitepackages()),
)
_RUN: Final = (
    "import runpy, sys; sys.path += sys.argv.pop(1).split(':');"
    " runpy.run_module(sys.argv.pop(1), run_name='__main__')"
)

MODULE_ACCESS: Final = Access(read=(Path(PYTHON[0]), Path(sys.base_prefix), *_SEARCH_PATH))


def module_command(module: str) -> list[str]:
    """Return a command that runs one of Tessera's modules in a sandbox, like `python -m module`.

    The sandbox must have read access to Python and to Tessera's packages. Those paths are listed in this
    module's `MODULE_ACCESS`.
    """
    return [*PYTHON, "-c", _RUN, os.pathsep.join(map(str, _SEARCH_PATH)), module]
