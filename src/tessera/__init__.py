"""Tessera: a durable work queue and store on which AI agents work as one team.

- `App` turns typed functions into tasks with durable steps.
- `open` returns a `Tessera` store, with the same methods for a file, a database or a running service.
- `serve` runs a service, and `Client` and `AsyncClient` connect to one over HTTP.
- `asgi_app` returns the service as an ASGI application, to mount in FastAPI or Starlette.
- `Worker` claims tasks and runs your functions on them.
- `restore`, `new_epoch`, `migrate_store` and `doctor` maintain a store. `new_epoch` invalidates all leases.
- `tessera.testing` provides a temporary store and a fake clock.

Responses are structs from `tessera.models`. Timestamps are RFC 3339 in UTC, and durations are in seconds.
Every error is a `TesseraError` with a `code`.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

from tessera.core.names import VERSION as __version__

if TYPE_CHECKING:
    from tessera.client import AsyncClient, Client
    from tessera.core.errors import TaskFailed, TesseraError
    from tessera.durable import App, CodingAgent, Handle, SyncTaskContext, Task, TaskContext
    from tessera.library import Tessera
    from tessera.opening import doctor, migrate_store, new_epoch, open, restore
    from tessera.server.asgi import AsgiApp
    from tessera.server.entry_points import asgi_app, serve
    from tessera.worker import Worker

if sys.platform == "win32":
    from tessera.core.system.windows import PosixOnlyModules

    sys.meta_path.insert(0, PosixOnlyModules())

__all__ = [
    "App",
    "AsgiApp",
    "AsyncClient",
    "Client",
    "CodingAgent",
    "Handle",
    "SyncTaskContext",
    "Task",
    "TaskContext",
    "TaskFailed",
    "Tessera",
    "TesseraError",
    "Worker",
    "__version__",
    "asgi_app",
    "doctor",
    "migrate_store",
    "new_epoch",
    "open",
    "restore",
    "serve",
]

_MODULE_OF = {
    "App": "tessera.durable",
    "AsgiApp": "tessera.server.asgi",
    "AsyncClient": "tessera.client",
    "Client": "tessera.client",
    "CodingAgent": "tessera.durable",
    "Handle": "tessera.durable",
    "SyncTaskContext": "tessera.durable",
    "Task": "tessera.durable",
    "TaskContext": "tessera.durable",
    "TaskFailed": "tessera.core.errors",
    "Tessera": "tessera.library",
    "TesseraError": "tessera.core.errors",
    "Worker": "tessera.worker",
    "asgi_app": "tessera.server.entry_points",
    "doctor": "tessera.opening",
    "migrate_store": "tessera.opening",
    "new_epoch": "tessera.opening",
    "open": "tessera.opening",
    "restore": "tessera.opening",
    "serve": "tessera.server.entry_points",
}


# The public submodules (see docs/reference/compatibility.md), which are attributes after `import tessera`.
_MODULES = {
    "canonical",
    "client",
    "durable",
    "errors",
    "library",
    "messages",
    "models",
    "testing",
    "wake",
    "worker",
}


def __getattr__(name: str) -> Any:
    """Import public names on first use, so that `tessera --help` starts quickly."""
    from importlib import import_module

    module = f"tessera.{name}"
    if name in _MODULES:
        return import_module(module)
    if name not in _MODULE_OF:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_MODULE_OF[name]), name)


def __dir__() -> list[str]:
    return sorted({*__all__, *_MODULES})
