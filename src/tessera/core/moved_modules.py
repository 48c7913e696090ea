"""Keep modules importable under the paths that earlier releases gave them.

Programs, pickles and the histories of durable tasks contain those paths. An old path yields the same module
object as the current one, so its classes exist only once.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, Final, cast

# The old parent, the new parent, and the modules or packages that moved from one to the other.
_MOVES: Final = (
    ("", ".features", "access alerts handover lineage lite queue retention schedules statistics steps"),
    ("", ".features", "transcripts triage upkeep user_tasks workflows"),
    ("", ".features.data", "files recall records"),
    ("", ".features.queue", "limits waits"),
    ("", ".features.user_tasks", "reviews"),
    ("", ".swarm", "demo plans"),
    (".durable", ".durable.costs", "admission model_calls pauses prices usage"),
    (".durable", ".durable.declaring", "declaration options parameters signatures step_options"),
    (".durable", ".durable.deploying", "background connection dry_run notices store_setup targets"),
    (".durable", ".durable.history", "journal"),
    (".durable", ".durable.running", "await_guard bytecode dispatch ending execution groups handler hidden"),
    (".durable", ".durable.running", "interception run stalls steps threads unwinding"),
    (".durable", ".durable.stored", "validation_errors"),
    (".durable", ".durable.validation", "hints shape_builder shapes values"),
    (".features.lineage", ".features.queue", "lineages"),
    (".features.user_tasks", ".library.user_tasks", "rounds steering"),
)
# The parent, the old module, and the module that now has its contents.
_MERGES: Final = (
    (".durable", "task", "app"),
    (".features.retention", "transcript_removal", "task_removal"),
    (".service.pages", "sparklines", "charts"),
    (".service.pages", "time_ranges", "periods"),
)
_CURRENT: Final = {
    f"tessera{old}.{name}": f"tessera{new}.{name}" for old, new, names in _MOVES for name in names.split()
} | {f"tessera{parent}.{old}": f"tessera{parent}.{new}" for parent, old, new in _MERGES}


def current_name(module: str) -> str:
    """Return the current path of a module, which is `module` itself unless it has moved."""
    name, *parts = module.split(".")
    for part in parts:
        name = f"{name}.{part}"
        while name in _CURRENT:
            name = _CURRENT[name]
    return name


class MovedModules:
    """The import hook for old paths. It must precede Python's own, which would load a second copy."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """Return a specification if `name` is the old path of an existing module."""
        if not name.startswith("tessera.") or (current := current_name(name)) == name:
            return None
        from importlib.util import find_spec  # imported lazily, for the start-up of commands

        return find_spec(current) and ModuleSpec(name, cast(Any, self))  # `importlib.abc` is slow to import

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create a placeholder."""

    def exec_module(self, module: ModuleType) -> None:
        """Replace the placeholder with the current module."""
        sys.modules[module.__name__] = import_module(current_name(module.__name__))
