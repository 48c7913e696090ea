"""Find the module that now defines one of Tessera's own classes, which a history names by an earlier path.

Modules move between releases, but a class keeps its name and stays in its *area*. The areas are the public
packages, the store's models, the store's errors, and the rest of Tessera. They keep classes of the same name
apart, such as `tessera.worker.Park` and `tessera.models.Park`.

Why: docs/decisions/replay.md#moved-classes
"""

from __future__ import annotations

import re
import sys
from functools import lru_cache
from importlib import import_module
from pathlib import Path
from typing import Final

import tessera

_PUBLIC_PACKAGES: Final = ("client", "durable", "messages", "testing", "wake", "worker")


@lru_cache(maxsize=1024)
def current_module(stored_module: str, qualified_name: str) -> str | None:
    """Return the module of a stored class, or None if it no longer exists or its name is ambiguous.

    The module of a class outside Tessera is returned unchanged.
    """
    if not stored_module.startswith("tessera."):
        return stored_module
    name = qualified_name.partition(".")[0]
    area = area_of(stored_module)
    if area is not None and name in import_module(area).__all__:
        return getattr(import_module(area), name).__module__

    # An internal class. The stored module may have a class of that name that it has only imported.
    loaded = getattr(sys.modules.get(stored_module), name, None)
    if getattr(loaded, "__module__", None) == stored_module:
        return stored_module
    modules = [module for module in _modules_defining(name) if area_of(module) == area]
    if stored_module in modules:
        return stored_module
    return modules[0] if len(modules) == 1 else None


def area_of(module: str) -> str | None:
    """Return the public module that exports the classes of a module of any release, or None."""
    parts = module.split(".")
    if len(parts) > 1 and parts[1] in _PUBLIC_PACKAGES:
        return f"tessera.{parts[1]}"
    if parts[-1] == "models":
        return "tessera.models"
    return "tessera.errors" if module == "tessera.core.errors" else None


def _modules_defining(name: str) -> list[str]:
    """Return Tessera's modules that define a class, whether or not they have been imported.

    A replay skips the imports inside a step, so the loaded classes may lack the right one, or have another.
    """
    package = Path(tessera.__file__).parent
    definition = re.compile(rf"\nclass {re.escape(name)}\b".encode())
    paths = [path for path in package.rglob("*.py") if definition.search(path.read_bytes())]
    names = [".".join(path.relative_to(package).with_suffix("").parts) for path in paths]
    return [f"tessera.{each}".removesuffix(".__init__") for each in names]
