"""Explain which parts of Tessera do not run on Windows, where only the HTTP clients do.

Those parts would otherwise fail with errors such as "No module named 'fcntl'".
"""

from __future__ import annotations

from typing import Final

USE_WSL: Final = (
    "does not run on Windows. Install Tessera in WSL 2 (`wsl --install`) and run it there. Windows programs"
    " can connect to its service with `tessera.Client` or `tessera.AsyncClient`."
)
_POSIX_ONLY: Final = (
    *("durable", "landing", "messages", "plans", "repository", "server", "team", "testing", "wake", "worker"),
    *("core.locations.service_address", "core.system.disk_writes", "core.system.file_lock"),
    "client.task_socket",
    *("storage.d1", "storage.disk_checks", "storage.forks", "storage.postgres", "storage.sqlite"),
)


class PosixOnlyModules:
    """An entry of `sys.meta_path` that rejects the modules that need a POSIX system."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        """Raise `ImportError` for such a module, and leave all others to the next entry."""
        package, _, module = name.partition(".")
        if package == "tessera" and module in _POSIX_ONLY:
            raise ImportError(f"This part of Tessera ({name}) {USE_WSL}", name=name)
