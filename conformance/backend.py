"""The protocol that a backend implements to be tested by the suite."""

from __future__ import annotations

from typing import Any, Protocol

from tessera.library import Tessera


class Backend(Protocol):
    """An implementation under test.

    `client` has all permissions and must be thread-safe. It has the methods, arguments and return models of
    `Tessera`, and reports every error as a `TesseraError` with a `code`. A remote backend can reuse `Tessera`
    by supplying its own transport.
    """

    client: Tessera

    def pass_seconds(self, seconds: float) -> None:
        """Advance the backend's clock by at least `seconds`, by moving a fake clock or by sleeping."""

    def restart(self) -> None:
        """Restart the backend on its stored data and replace `client`."""

    def close(self) -> None:
        """Release all resources at the end of the test session."""

    def keyed(self, **grant: Any) -> Tessera:
        """Return a client that uses a new API key with the given grant."""
        return self.client.as_key(self.client.issue_key(**grant).key)


class ServiceBackend(Backend, Protocol):
    """A backend that is an HTTP service. The suite also sends it raw requests, bypassing `client`."""

    url: str
    key: str  # an API key with all permissions

    def said(self) -> str:
        """Return everything that the service has logged."""
