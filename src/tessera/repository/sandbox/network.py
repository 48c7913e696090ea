"""Restrict a worktree's sandboxed commands to the hosts on an allow list.

All commands of a worktree share one network namespace, so they can reach each other on its loopback
interface. Their only way out is through sockets that the worker opens in that namespace: an HTTP proxy, and a
TCP forwarder for each loopback port on the allow list. macOS has no namespaces, so there the proxy listens
on the machine's own loopback interface.
"""

from __future__ import annotations

import errno
import functools
import os
import shutil
import socket
import threading
from collections.abc import Callable, Collection, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tessera.repository.hosts import LOCALHOST, AllowList, Endpoint
from tessera.repository.sandbox import connections, relay
from tessera.repository.sandbox.connections import Blocked, Resolver, Streams
from tessera.repository.sandbox.namespace import Namespace
from tessera.repository.sandbox.proxy import USER, Proxy
from tessera.repository.sandbox.refused_ports import RefusedPorts

# Above the ports that Linux assigns by default, so it is unlikely to be a port that must be forwarded.
PROXY: Final = Endpoint("127.0.0.1", 61_080)
REPORTED_HOSTS_MAX: Final = 100
# The tool-specific variables override a proxy in the tool's configuration file, which would be unreachable.
_PROXY_VARIABLES: Final = (
    *("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "http_proxy", "https_proxy", "all_proxy"),
    *(
        "npm_config_proxy",
        "npm_config_https_proxy",
        "YARN_HTTP_PROXY",
        "YARN_HTTPS_PROXY",
        "CARGO_HTTP_PROXY",
    ),
)
_NO_PROXY_VARIABLES: Final = ("NO_PROXY", "no_proxy", "npm_config_noproxy")
_NO_PROXY: Final = "localhost,127.0.0.1,::1,0.0.0.0,.localhost"


@dataclass(frozen=True, slots=True)
class Route:
    """The proxy variables and command prefix that run a command in a restricted network namespace."""

    env: Mapping[str, str]  # overrides all other variables
    prefix: tuple[str, ...]  # put before the command


class Networks:
    """Manages a restricted network namespace and an HTTP proxy for each worktree. Thread-safe."""

    def __init__(
        self, bwrap: str, say: Callable[[str], object], resolver: Resolver = connections.resolve
    ) -> None:
        """Create the manager. `say` is called, from another thread, once for each blocked host."""
        self._bwrap = bwrap
        self._nsenter = os.path.abspath(shutil.which("nsenter") or "/usr/bin/nsenter")
        self._report = _Reporter(say)
        self._resolver = resolver
        self._networks: dict[Path, _Network] = {}
        self._lock = threading.Lock()

    def problem(self) -> str | None:
        """Return why this machine cannot limit a sandbox's network access, or None if it can.

        The message includes the fix. This creates and joins a network namespace as a test.
        """
        if not os.path.exists(self._nsenter):
            return "a restricted `network` needs nsenter (for example: sudo apt-get install util-linux)"
        with closing(Namespace(self._bwrap, self._nsenter)) as namespace:
            try:
                namespace.create([])
                namespace.sockets([])
            except OSError as error:
                return f'{error}: allow network namespaces, or set network = "open" under [sandbox]'
        return None

    def route(self, directory: Path, entries: Collection[str]) -> Route:
        """Return the proxy variables and command prefix that limit a command to the hosts in `entries`.

        The network namespace and proxy for the worktree at `directory` are started on first use. Raise
        `OSError` if an entry is invalid, the network cannot start, or a port to forward is in use.
        """
        allowed = _allow_list(entries)
        with self._lock:
            if directory not in self._networks:
                for removed in [path for path in self._networks if not path.exists()]:
                    self._networks.pop(removed).close()  # another worker finished that worktree's task
                proxy = Proxy(functools.partial(self._report, directory), dict(os.environ), self._resolver)
                self._networks[directory] = _Network(proxy, Namespace(self._bwrap, self._nsenter))
            return self._networks[directory].route(allowed)

    def allow(self, directory: Path, entries: Collection[str]) -> None:
        """Let the commands that already run in the worktree at `directory` reach `entries` too."""
        with self._lock:
            if network := self._networks.get(directory):
                network.proxy.common = _allow_list(entries)
                network.route(network.proxy.common)

    def take_blocked(self, directory: Path, output: str) -> list[str]:
        """Return and forget what was blocked in a worktree. `output` is that of its last command."""
        network = self._networks.get(directory)
        ports = network.refused.take(output) if network else []
        return [*self._report.take(directory), *(str(Endpoint(LOCALHOST, port)) for port in ports)]

    def release(self, directory: Path) -> None:
        """Close the proxy and network namespace of the worktree at `directory`, if it has them."""
        self._report.take(directory)
        with self._lock:
            network = self._networks.pop(directory, None)
        if network is not None:
            network.close()


class LoopbackProxies:
    """Manages an HTTP proxy on this machine's loopback interface for each worktree. Thread-safe."""

    def __init__(self, say: Callable[[str], object]) -> None:
        self._report = _Reporter(say)
        self._proxies: dict[Path, tuple[relay.Server, Proxy, int]] = {}
        self._lock = threading.Lock()

    def route(self, directory: Path, entries: Collection[str]) -> tuple[dict[str, str], list[int]]:
        """Return the proxy variables and loopback ports through which a command reaches `entries`."""
        allowed = _allow_list(entries)
        if other := next((each for each in allowed.loopback if each.host not in ("127.0.0.1", "::1")), None):
            raise OSError(f'macOS cannot allow only {other}: list "localhost:{other.port}" in `network`')
        with self._lock:
            for removed in [path for path in self._proxies if not path.exists()]:
                self._proxies.pop(removed)[0].close()  # another worker finished that worktree's task
            if directory not in self._proxies:
                listener = socket.create_server((PROXY.host, 0))
                server = relay.Server()
                proxy = Proxy(
                    functools.partial(self._report, directory), dict(os.environ), connections.resolve
                )
                self._proxies[directory] = server, proxy, listener.getsockname()[1]
                server.serve(listener, proxy.handle)
            _, proxy, port = self._proxies[directory]
            url = f"http://{USER}:{proxy.grant(allowed)}@{PROXY.host}:{port}"
        return _variables(url), sorted({port, *(each.port for each in allowed.loopback)})

    def allow(self, directory: Path, entries: Collection[str]) -> None:
        """Let the commands that already run in the worktree at `directory` reach `entries` too."""
        if found := self._proxies.get(directory):
            found[1].common = _allow_list(entries)

    def take_blocked(self, directory: Path) -> list[str]:
        """Return and forget what was blocked in the worktree at `directory`."""
        return self._report.take(directory)

    def release(self, directory: Path) -> None:
        """Close the proxy of the worktree at `directory`, if it has one."""
        self._report.take(directory)
        with self._lock:
            if found := self._proxies.pop(directory, None):
                found[0].close()


class _Reporter:
    """Reports each blocked host once, and collects those of each worktree. Thread-safe."""

    def __init__(self, say: Callable[[str], object]) -> None:
        self._say = say
        self._reported: set[str] = set()
        self._recent: dict[Path, list[str]] = {}
        self._reporting = threading.Lock()

    def take(self, directory: Path) -> list[str]:
        with self._reporting:
            return self._recent.pop(directory, [])

    def __call__(self, directory: Path, blocked: Blocked) -> None:
        with self._reporting:
            recent = self._recent.setdefault(directory, [])
            if blocked.may_be_offered and str(blocked.target) not in recent:
                recent[:] = [*recent, str(blocked.target)][-REPORTED_HOSTS_MAX:]
            if blocked.target.host in self._reported or len(self._reported) == REPORTED_HOSTS_MAX:
                return
            self._reported.add(blocked.target.host)
            is_last = len(self._reported) == REPORTED_HOSTS_MAX
        self._say(f"{blocked} (further blocked hosts are not reported)" if is_last else str(blocked))


class _Network:
    """One worktree's namespace, proxy and forwarded ports."""

    def __init__(self, proxy: Proxy, namespace: Namespace) -> None:
        watchers = namespace.create([socket.AF_INET, socket.AF_INET6] if _has_ipv6() else [socket.AF_INET])
        self.proxy = proxy
        self.refused = RefusedPorts(watchers)
        self._namespace = namespace
        self._server = relay.Server()
        for watcher in watchers:
            self._server.watch(watcher, self.refused.read)
        self._listening: set[Endpoint] = set()

    def route(self, allowed: AllowList) -> Route:
        if PROXY in allowed.loopback:
            raise OSError(
                f"`network` under [sandbox] lists {PROXY}, but that port is reserved for the sandbox's HTTP"
                " proxy. Move the service that listens there to another port, and list that port instead"
            )
        missing = {PROXY, *allowed.loopback} - self._listening
        if wanted := [each for each in missing if _family(each) == socket.AF_INET or _has_ipv6()]:
            self._listen_at(wanted, allowed)
        url = f"http://{USER}:{self.proxy.grant(allowed)}@{PROXY}"
        return Route(_variables(url), self._namespace.join)

    def close(self) -> None:
        self._server.close()
        self.refused.close()
        self._namespace.close()

    def _listen_at(self, endpoints: list[Endpoint], allowed: AllowList) -> None:
        sockets = self._namespace.sockets([_family(endpoint) for endpoint in endpoints])
        with ExitStack() as cleanup:
            for each in sockets:
                cleanup.enter_context(each)
            bound = {at: each for at, each in zip(endpoints, sockets, strict=True) if _listen(each, at)}
            cleanup.pop_all()
        for endpoint, listener in bound.items():
            forward = functools.partial(_forward, _forwarded(endpoint, allowed), allowed)
            self._server.serve(listener, self.proxy.handle if endpoint == PROXY else forward)
        self._listening.update(endpoints)


def _allow_list(entries: Collection[str]) -> AllowList:
    try:
        return AllowList.of(entries)
    except ValueError as error:
        raise OSError(str(error)) from None


def _variables(proxy_url: str) -> dict[str, str]:
    env = dict.fromkeys(_PROXY_VARIABLES, proxy_url)
    return env | dict.fromkeys(_NO_PROXY_VARIABLES, _NO_PROXY) | {"NODE_USE_ENV_PROXY": "1"}


def _family(endpoint: Endpoint) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in endpoint.host else socket.AF_INET


def _has_ipv6() -> bool:
    return os.path.exists("/proc/net/if_inet6")


def _listen(listener: socket.socket, endpoint: Endpoint) -> bool:
    """Make `listener` listen at `endpoint`. Return True on success.

    If the address is IPv6 and this system has IPv6 disabled, close the socket and return False.
    """
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(endpoint)
        listener.listen(socket.SOMAXCONN)
    except OSError as error:
        if error.errno != errno.EADDRNOTAVAIL or listener.family != socket.AF_INET6:
            raise OSError(
                f"cannot forward {endpoint} into the sandbox ({error.strerror})."
                " The port may be in use: if your setup command starts a server on it, use another port"
            ) from None
        listener.close()
        return False
    return True


def _forwarded(endpoint: Endpoint, allowed: AllowList) -> Endpoint:
    """Return the address on the host to which the sandbox's loopback `endpoint` is forwarded.

    If both 127.0.0.1 and ::1 are allowed on that port, return `localhost`, so that both addresses are tried.
    """
    localhost = Endpoint("localhost", endpoint.port)
    both = {Endpoint(address, endpoint.port) for address in localhost.loopback_addresses}
    return localhost if endpoint in both and both <= allowed.loopback else endpoint


async def _forward(target: Endpoint, allowed: AllowList, client: Streams) -> None:
    server = await connections.connect(target, allowed, connections.Names())
    try:
        await relay.splice(client, server)
    finally:
        server[1].transport.abort()
