"""Choose the proxy for a request from the user's environment, or else from the system's settings.

Requests to loopback addresses never use a proxy. A remote proxy could not reach the service, and it should
not see the API key.
"""

from __future__ import annotations

import ipaddress
import os
import sys
from importlib.util import find_spec
from typing import Final
from urllib.parse import urlsplit

from tessera.core.errors import InvalidRequest
from tessera.core.system.install_hints import HOW_TO_GET_SOCKS

SCHEMES: Final = ("http", "https", "socks5", "socks5h")
LOOPBACK_NAMES: Final = ("127.0.0.1", "localhost")


def proxy_for(url: str, *, has_socks: bool = False) -> str | None:
    """Return the URL of the proxy to use for `url`, or None for a direct connection.

    `has_socks` is for libcurl, which needs no further package for a SOCKS proxy, as httpx does.

    Raises `InvalidRequest` if the proxy setting is invalid. The message omits its value, which may contain a
    password.
    """
    parts = urlsplit(url)
    host = (parts.hostname or "").rstrip(".")
    if is_loopback(host):
        return None
    if sys.platform == "linux" and not any(name.lower().endswith("_proxy") for name in os.environ):
        return None  # Linux has no other proxy settings, and `urllib.request` is slow to import
    from urllib.request import getproxies, getproxies_environment, proxy_bypass

    proxies = getproxies()
    name = next((name for name in (parts.scheme, "all") if proxies.get(name)), None)
    if name is None or _bypasses_proxy(host, parts.port, proxies.get("no", "")):
        return None
    is_system_proxy = not getproxies_environment()  # on macOS and Windows, with separate exceptions
    if is_system_proxy and proxy_bypass(host):
        return None
    proxy = proxies[name].strip()
    proxy = proxy if "://" in proxy else f"http://{proxy}"
    try:
        proxy_parts = urlsplit(proxy)
        usable = proxy_parts.scheme in SCHEMES and bool(proxy_parts.hostname) and proxy_parts.port != 0
    except ValueError:  # a non-numeric port or an unclosed bracket
        usable = False
    if usable and proxy.startswith("socks") and not has_socks and find_spec("socksio") is None:
        raise InvalidRequest(
            f"{_variable(name)} is a SOCKS proxy, but SOCKS support is missing: {HOW_TO_GET_SOCKS}"
        )
    if usable:
        return proxy
    raise InvalidRequest(
        f"{_variable(name)} is not a valid proxy URL: use http://HOST:PORT, https://HOST:PORT or "
        f"socks5://HOST:PORT, or set NO_PROXY={host} to connect directly"
    )


def is_loopback(host: str) -> bool:
    """Return True if `host` is a loopback name or address. Does not use DNS."""
    if host == "localhost" or host.endswith(".localhost"):
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def _variable(name: str) -> str:
    """Return the name of the proxy variable for a URL scheme.

    For `http`, this is `http_proxy` if that variable is set, and `HTTP_PROXY` otherwise.
    """
    lower = f"{name}_proxy"
    return lower if lower in os.environ else lower.upper()


def _bypasses_proxy(host: str, port: int | None, no_proxy: str) -> bool:
    """Return True if NO_PROXY matches the host.

    Entries are separated by commas or spaces. Each is a host, a parent domain, an address, a network or `*`.
    An entry with a port matches only that port.
    """
    for entry in no_proxy.replace(",", " ").lower().split():
        name = entry.rpartition("://")[2]
        if _is_address_in(host, name):
            return True
        name, _, entry_port = name.partition(":") if name.count(":") == 1 else (name, "", "")
        name = name.removeprefix("*").strip(".[]")
        if entry_port and entry_port != str(port):
            continue
        if entry == "*" or (name and (host == name or host.endswith(f".{name}"))):
            return True
    return False


def _is_address_in(host: str, network: str) -> bool:
    try:
        return ipaddress.ip_address(host) in ipaddress.ip_network(network.strip("[]"), strict=False)
    except ValueError:
        return False
