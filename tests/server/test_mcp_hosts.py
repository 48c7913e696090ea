"""The host and origin checks of `/mcp`."""

from __future__ import annotations

import pytest

from tessera.core.errors import Forbidden
from tessera.core.settings import from_environ
from tessera.server.endpoints.mcp import HostPolicy
from tessera.server.http.request_parsing import Headers


@pytest.mark.parametrize(
    ("env", "host", "origin", "is_allowed"),
    [
        ({}, "LOCALHOST:8787", None, True), ({}, "127.0.0.1:8787", "http://[::1]:3000", True),
        ({}, "", None, False), ({}, "192.0.2.7", None, False),
        ({"HOST": "192.0.2.7"}, "192.0.2.7:8787", None, True),
        ({"HOST": "192.0.2.7"}, "192.0.2.7", "http://localhost:3000", False),
        ({"HOST": "192.0.2.7"}, "api.example", None, False),
        ({"HOST": "192.0.2.7", "MCP_HOSTS": "api.example, b.example"}, "b.example:443", None, True),
        ({"HOST": "0.0.0.0"}, "192.0.2.9:8787", None, True), ({"HOST": "::"}, "[2001:db8::1]:87", None, True),
        ({"HOST": "0.0.0.0"}, "api.example", None, False),
        ({"EDGE_SECRET": "12345678"}, "api.example", None, True),
        ({"EDGE_SECRET": "12345678"}, "api.example", "https://evil.example", False),
    ],
)  # fmt: skip
def test_allowed_hosts_and_origins(
    env: dict[str, str], host: str, origin: str | None, is_allowed: bool
) -> None:
    """The bound address, loopback names and listed names are allowed.

    A wildcard bind allows any IP address, an edge proxy any name, and a loopback bind loopback origins.
    """
    settings = from_environ({f"TESSERA_{name}": value for name, value in env.items()})
    headers = [(b"host", host.encode())] + ([(b"origin", origin.encode())] if origin else [])
    if is_allowed:
        HostPolicy(settings).check(Headers(headers))
    else:
        with pytest.raises(Forbidden):
            HostPolicy(settings).check(Headers(headers))
