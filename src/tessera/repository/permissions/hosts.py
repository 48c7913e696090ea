"""Parse and match the entries of `hosts` and `network` in the `[sandbox]` section.

An entry is `name`, `*.name` or an IP address, with an optional `:port`. An entry without a port allows ports
80 and 443. `*.name` matches subdomains at any depth, but not `name` itself.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple
from urllib.parse import urlsplit

Address = ipaddress.IPv4Address | ipaddress.IPv6Address

DEFAULT_PORTS: Final = {"http": 80, "https": 443}
LOCALHOST: Final = "localhost"
NAME_CHARS_MAX: Final = 253
PORT_MAX: Final = 65_535
_HOST_AND_PORT: Final = re.compile(r"(?:\[(?P<ipv6>[^]]+)]|(?P<host>[^:]+))(?::(?P<port>[0-9]{1,5}))?")
# The last label starts with a letter, because resolvers read names such as `127.1` as addresses.
_NAME: Final = re.compile(r"(?:[a-z0-9_-]{1,63}\.)*[a-z][a-z0-9_-]{0,62}")
_FORMS: Final = 'write "example.org", "*.example.org", "example.org:8443", "192.0.2.1" or "[2001:db8::1]:443"'


class Endpoint(NamedTuple):
    """A host and port: either a connection's destination or an entry in the network allow list."""

    host: str  # a lowercase name, or an IP address in canonical form; in an entry, also `*.name`
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def loopback_addresses(self) -> tuple[str, ...]:
        """The loopback addresses for `host` if it is `localhost` or a loopback IP address, or else `()`."""
        if self.host == LOCALHOST:
            return ("127.0.0.1", "::1")
        address = ip_address(self.host)
        return (self.host,) if address is not None and address.is_loopback else ()


@dataclass(frozen=True, slots=True)
class AllowList:
    """The hosts and ports to which a sandbox may connect."""

    endpoints: frozenset[Endpoint]
    with_port: frozenset[Endpoint]  # those whose entry names the port
    loopback: frozenset[Endpoint]  # the addresses of those on this machine's loopback interface

    @classmethod
    def of(cls, entries: Iterable[str]) -> AllowList:
        """Build an allow list from entries such as `*.example.org`. Raise `ValueError` if one is invalid."""
        parsed = [parse(entry) for entry in entries]
        with_port = frozenset(Endpoint(host, port) for host, port in parsed if port is not None)
        others = (host for host, port in parsed if port is None)
        defaults = {Endpoint(host, port) for host in others for port in DEFAULT_PORTS.values()}
        loopback = (Endpoint(host, entry.port) for entry in with_port for host in entry.loopback_addresses)
        return cls(with_port | defaults, with_port, frozenset(loopback))

    def allows(self, target: Endpoint) -> bool:
        """Return True if an entry matches the destination."""
        if target in self.endpoints:
            return True
        if target.loopback_addresses or ip_address(target.host) is not None:
            return any(Endpoint(host, target.port) in self.loopback for host in target.loopback_addresses)
        labels = target.host.split(".")
        patterns = (".".join(["*", *labels[start:]]) for start in range(1, len(labels)))
        return any(Endpoint(pattern, target.port) in self.endpoints for pattern in patterns)

    def allows_internal(self, target: Endpoint, address: Address) -> bool:
        """Return True if the sandbox may connect to `target`, which resolves to the internal `address`.

        A private or local address needs an explicit entry in the allow list: either the IP address itself, or
        the exact `host:port` of `target`.

        A link-local address is allowed only if the IP address itself is listed. This stops an allowed host
        name from leading to a cloud metadata service, which hands out credentials.
        """
        if self.allows(Endpoint(str(address), target.port)):
            return True
        return target in self.with_port and not address.is_link_local


def parse(entry: str) -> tuple[str, int | None]:
    """Parse an allow list entry into a canonical host and a port. Raise `ValueError` if it is invalid."""
    is_pattern = entry.startswith("*.")
    parts = _split(entry.removeprefix("*."))
    if parts is None or (is_pattern and ip_address(parts[0]) is not None):
        raise ValueError(f"{entry!r} under [sandbox] is not a host: {_FORMS}")
    host, port = parts
    if is_pattern:
        return f"*.{host}", port
    address = ip_address(host)
    if address is not None and address.is_unspecified:
        raise ValueError(
            f"{entry!r} under [sandbox] is a wildcard address, which cannot be connected to."
            ' For a server on this machine, write "localhost:PORT"'
        )
    if port is None and Endpoint(host, 0).loopback_addresses:
        raise ValueError(f'{entry!r} under [sandbox] needs a port, as in "{Endpoint(host, 5432)}"')
    return host, port


def endpoint(authority: str, default_port: int | None = None) -> Endpoint | None:
    """Return the destination that `host:port` names, or None if the text is invalid or lacks a port."""
    parts = _split(authority)
    if parts is None or (port := parts[1] or default_port) is None:
        return None
    return Endpoint(parts[0], port)


def entry_for_url(url: str) -> str | None:
    """Return the allow list entry (`host:port`) for a URL, or None if the URL has no valid host."""
    with suppress(ValueError):
        parts = urlsplit(url)
        if target := endpoint(parts.netloc.rpartition("@")[2], DEFAULT_PORTS.get(parts.scheme)):
            parse(str(target))
            return str(target)
    return None


def ip_address(host: str) -> Address | None:
    """Parse `host` as an IP address, or return None for a name. IPv4-mapped addresses become IPv4."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, ipaddress.IPv6Address) else address


def _split(text: str) -> tuple[str, int | None] | None:
    """Split `host` or `host:port`, and make the host canonical. Return None if either part is invalid."""
    if not text.isascii() or "%" in text:
        return None
    address = ip_address(text)
    if address is not None:
        return str(address), None
    match = _HOST_AND_PORT.fullmatch(text)
    if match is None:
        return None
    port = int(match["port"]) if match["port"] else None
    if port is not None and not 1 <= port <= PORT_MAX:
        return None
    address = ip_address(match["ipv6"] or match["host"])
    if address is not None:
        return str(address), port
    name = (match["host"] or "").lower().removesuffix(".")
    return (name, port) if len(name) <= NAME_CHARS_MAX and _NAME.fullmatch(name) else None
