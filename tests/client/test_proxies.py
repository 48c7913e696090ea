"""Proxy settings. A local service is contacted directly, because requests carry an API key."""

from __future__ import annotations

import socket
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import SimpleNamespace

import pytest

import tessera
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.proxies import proxy_for

VARIABLES = ("http_proxy", "https_proxy", "all_proxy", "no_proxy")


@pytest.fixture(autouse=True)
def _no_proxies(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in VARIABLES:
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


@pytest.mark.parametrize("name", ["HTTP_PROXY", "http_proxy", "ALL_PROXY"])
def test_local_service_bypasses_the_proxy(client, fake_server, monkeypatch, name) -> None:
    """The proxy receives no request, so it never sees the key."""
    monkeypatch.setenv(name, fake_server.url)
    with tessera.Client(client.url, "a-key") as behind:
        assert behind.health().time

    assert fake_server.requests == []


def test_remote_service_uses_the_proxy(fake_server, http_response, monkeypatch) -> None:
    """A remote service is reached through the configured proxy."""
    monkeypatch.setenv("HTTP_PROXY", fake_server.url)
    fake_server.responses = [http_response(200, b'{"queues": [], "next": null}')]
    with tessera.Client("http://tessera.example", "a-key") as client:
        assert client.queues() == []

    assert fake_server.requests[0].startswith(b"GET http://tessera.example/v1/queues")


def test_a_socks_proxy_resolves_the_name(monkeypatch) -> None:
    """libcurl needs no further package for it."""
    monkeypatch.setattr("tessera.core.proxies.find_spec", lambda _: None)

    def refuse():
        with proxy.accept()[0] as connection:
            connection.recv(99)
            connection.sendall(b"\x05\x00")
            request = connection.recv(99)
            connection.sendall(b"\x05\x02\x00\x01" + bytes(6))
            return request

    with socket.create_server(("127.0.0.1", 0)) as proxy, ThreadPoolExecutor() as threads:
        proxy.settimeout(30)
        monkeypatch.setenv("ALL_PROXY", f"socks5://ann:sécret@127.0.0.1:{proxy.getsockname()[1]}")
        request = threads.submit(refuse)
        client = tessera.Client("http://tessera.example", "a-key", retries=0)
        with client, pytest.raises(Unavailable, match="check the proxy settings"):
            client.queues()

    assert b"tessera.example" in request.result()
    with pytest.raises(InvalidRequest, match="SOCKS support is missing"):
        tessera.Client("http://tessera.example", "a-key", use_httpx=True)


def test_the_system_proxy_has_its_own_exceptions(monkeypatch) -> None:
    """On macOS, `urllib` reads both from System Settings."""
    settings = {"exclude_simple": False, "exceptions": ["*.local"]}
    monkeypatch.setattr("tessera.core.proxies.sys", SimpleNamespace(platform="darwin"))
    monkeypatch.setattr(urllib.request, "getproxies_environment", dict)
    monkeypatch.setattr(urllib.request, "getproxies", lambda: {"http": "http://proxy.example:3128"})
    bypass = partial(urllib.request._proxy_bypass_macosx_sysconf, proxy_settings=settings)
    monkeypatch.setattr(urllib.request, "proxy_bypass", bypass)

    assert proxy_for("http://studio.local:8787") is None
    assert proxy_for("http://tessera.example") == "http://proxy.example:3128"


@pytest.mark.parametrize(
    "value", ["socks4://127.0.0.1:1", "http://[::1", "http://127.0.0.1:port", "http://:3128"]
)
def test_invalid_proxy_url_is_rejected(monkeypatch, value) -> None:
    """The error names the variable but not its value, which may contain a password."""
    monkeypatch.setenv("ALL_PROXY", value)
    with pytest.raises(InvalidRequest, match="ALL_PROXY is not a valid proxy URL") as raised:
        tessera.Client("http://tessera.example", "a-key")
    assert value not in str(raised.value)

    tessera.Client("http://127.0.0.1:8787", "a-key").close()  # the setting is ignored if no proxy is needed


@pytest.mark.parametrize(
    ("no_proxy", "url", "direct"),
    [
        ("tessera.example", "http://tessera.example", True),
        ("example", "http://tessera.example:8787", True),
        (".example", "http://tessera.example", True),
        ("*.example", "http://tessera.example", True),
        ("sera.example", "http://tessera.example", False),
        ("other.example, tessera.example", "http://tessera.example", True),
        ("other.example tessera.example:8787", "http://tessera.example:8787", True),
        ("tessera.example:1", "http://tessera.example:8787", False),
        ("*", "http://tessera.example", True),
        ("10.0.0.0/8", "http://10.1.2.3:8787", True),
        ("10.0.0.0/8", "http://11.1.2.3:8787", False),
        ("fd00::/8", "http://[fd00::1]:8787", True),
        ("[::", "http://tessera.example", False),
        ("", "http://tessera.example", False),
    ],
)
def test_no_proxy_excludes_hosts(monkeypatch, no_proxy, url, direct) -> None:
    """`NO_PROXY` matches names, domains, addresses and networks as curl does."""
    monkeypatch.setenv("HTTP_PROXY", "proxy.example:3128")
    monkeypatch.setenv("NO_PROXY", no_proxy)

    assert proxy_for(url) == (None if direct else "http://proxy.example:3128")
