"""Find out which module declares each of an app's task functions, limits, budgets and schedules.

`queue/declared.py` explains the terms.
"""

from __future__ import annotations

import hashlib
import inspect
import os
import sys
from collections.abc import Iterator, Mapping
from types import FrameType
from typing import Any, Final, NamedTuple

import msgspec

from tessera.queue.declared import Module, Settings, Target
from tessera.worker.worker import default_name

DIGEST_CHARS: Final = 12
# A task function has a target for its limit and one for its schedule. They are None if it declares none.
Declarations = Mapping[Target, Settings | None]


class Source(NamedTuple):
    """A module, or a script, which has no `name`. Interactive code is named after its process.

    What it declares through a function of the module `via` counts apart, because it may import that only in
    some processes.
    """

    name: str
    path: str
    via: str = ""

    def is_same(self, module: Module) -> bool:
        """Return True if `module` is this one, perhaps in another directory or run as a script."""
        if self.via != module.via:
            return False
        if self.name and module.name:
            return self.name == module.name
        return self.path == module.path


class Code:
    """What one process has declared for an app, at one moment.

    Attributes:
        app: Identifies the app, because a module can declare things for several.
        versions: The version of each module that declares something.
        wanted: The settings of every declared target.
    """

    def __init__(self, app: str, declarations: Mapping[Source, Declarations]) -> None:
        self.app = app
        self.declarations = {
            source: _as_stored(declared) for source, declared in declarations.items() if declared
        }
        self.versions = {
            source: _digest(sorted(declared.items(), key=lambda item: item[0]))
            for source, declared in self.declarations.items()
        }
        self.program = _digest([app, *sorted(self.versions.values())])
        self.wanted = {
            target: settings
            for declared in self.declarations.values()
            for target, settings in declared.items()
            if settings is not None
        }
        # A module that is still importing another one has not reached its own declarations.
        unfinished = {_source_of(frame.f_globals) for frame in [*_module_frames()][1:]}
        imported = {_source_of(_globals_of(module)) for module in list(sys.modules.values())} - unfinished
        self._names = {source.name for source in imported}
        self._paths = {source.path for source in imported}
        self._script_paths = {source.path for source in imported if not source.name}

    def has_imported(self, module: Module) -> bool:
        """Return True if the process has run a module's code, whether or not that has declared anything."""
        if module.via and module.via not in self._names:
            return False
        if module.name:
            return module.name in self._names or module.path in self._script_paths
        return module.path in self._paths


def declaring_source(caller: FrameType) -> Source:
    """Return the module whose top-level code is running, even if it declares through another's function."""
    module = _source_of(next(_module_frames(caller), caller).f_globals)
    helper = _source_of(caller.f_globals)
    return module if helper == module else module._replace(via=helper.name)


def _module_frames(frame: FrameType | None = None) -> Iterator[FrameType]:
    """Yield the frames of top-level code in this thread, innermost first."""
    frame = frame or inspect.currentframe()
    while frame is not None:
        if frame.f_code.co_name == "<module>":
            yield frame
        frame = frame.f_back


def _globals_of(module: object) -> Mapping[str, Any]:
    """Return a module's variables, without loading a module that is imported lazily."""
    try:
        variables: Mapping[str, Any] = object.__getattribute__(module, "__dict__")
    except AttributeError:  # `sys.modules` can hold anything
        return {}
    return variables


def _source_of(variables: Mapping[str, Any]) -> Source:
    file = variables.get("__file__")
    is_file = isinstance(file, str) and not file.startswith("<")
    # JSON cannot hold a file name's undecodable bytes.
    path = os.fsencode(os.path.abspath(str(file))).decode(errors="backslashreplace") if is_file else ""
    name = str(getattr(variables.get("__spec__"), "name", None) or variables.get("__name__"))
    if name not in ("__main__", "__mp_main__", "<run_path>"):
        return Source(name, path)
    return Source("", path) if path else Source(f"the session {default_name()}", "")


def _as_stored(declared: Declarations) -> Declarations:
    """Return a copy whose settings equal those that come back from the store's JSON."""
    return {target: msgspec.json.decode(msgspec.json.encode(each)) for target, each in declared.items()}


def _digest(value: object) -> str:
    return hashlib.sha256(msgspec.json.encode(value, order="sorted")).hexdigest()[:DIGEST_CHARS]
