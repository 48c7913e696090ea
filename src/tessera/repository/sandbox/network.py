"""Restrict a worktree's sandboxed commands to the hosts on an allow list.

All commands of a worktree share one network namespace, so they can reach each other on its loopback
interface. Their only way out is through sockets that the worker opens in that namespace: an HTTP proxy, and a
TCP forwarder for each loopback port on the allow list. macOS has no namespaces, so there the proxy listens
on the machine's own loopback interface.
"""

from __future__ import annotations

import array
import ctypes
import errno
import functools
import os
import re
import shutil
import socket
import struct
import subprocess
import sys
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import psutil

from tessera.repository.permissions.hosts import LOCALHOST, AllowList, Endpoint
from tessera.repository.sandbox.backend import PYTHON
from tessera.repository.sandbox.proxy import (
    USER,
    Blocked,
    Names,
    Proxy,
    Resolver,
    Server,
    Streams,
    connect,
    resolve,
    splice,
)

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
NAMESPACE_START_SECONDS: Final = 30.0
# Sends its namespaces, and one socket for each "family,type" in its arguments, through standard input.
# It uses `_socket` because importing `socket` would double its run time.
_SEND_DESCRIPTORS: Final = """
import _socket, os, sys
sockets = [_socket.socket(*map(int, kind.split(",")), _socket.IPPROTO_TCP) for kind in sys.argv[1:]]
namespaces = [os.open("/proc/self/ns/" + kind, os.O_RDONLY) for kind in ("user", "net")]
numbers = namespaces + [each.fileno() for each in sockets]
rights = b"".join(number.to_bytes(4, sys.byteorder) for number in numbers)
_socket.socket(fileno=0).sendmsg([b"."], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, rights)])
"""
_SO_ATTACH_FILTER: Final = 26
_HEADER_BYTES: Final = {socket.AF_INET: 20, socket.AF_INET6: 0}  # before the TCP header
_FLAGS_OFFSET: Final = 13
_TCP_ACCEPTED: Final = 0x12  # SYN and ACK
_TCP_REFUSED: Final = 0x14  # RST and ACK
_PACKET_BYTES: Final = 64
_LOCAL_PORT: Final = re.compile(r"(?:localhost|127\.0\.0\.1|::1)\W{1,6}(?:port\W)?(\d{1,5})\b")
_ON_LOOPBACK: Final = ("127.0.0.1", "::1", "0.0.0.0", "::", "::ffff:127.0.0.1")  # noqa: S104


@dataclass(frozen=True, slots=True)
class Route:
    """The proxy variables and command prefix that run a command in a restricted network namespace."""

    env: Mapping[str, str]  # overrides all other variables
    prefix: tuple[str, ...]  # put before the command


class Networks:
    """Manages a restricted network namespace and an HTTP proxy for each worktree. Thread-safe."""

    def __init__(self, bwrap: str, say: Callable[[str], object], resolver: Resolver = resolve) -> None:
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
        self._proxies: dict[Path, tuple[Server, Proxy, int]] = {}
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
                server = Server()
                proxy = Proxy(functools.partial(self._report, directory), dict(os.environ), resolve)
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
        self._server = Server()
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
    server = await connect(target, allowed, Names())
    try:
        await splice(client, server)
    finally:
        server[1].transport.abort()


class Namespace:
    """A network namespace with only a loopback interface.

    A short-lived helper creates it and passes its file descriptors to the worker. The helper runs under
    bubblewrap, because some systems let only bubblewrap create namespaces without root. The namespace exists
    as long as the worker holds those descriptors or any command is running in it.
    """

    def __init__(self, bwrap: str, nsenter: str) -> None:
        """`bwrap` and `nsenter` are the absolute paths of the executables with those names."""
        self._nsenter = nsenter
        self._create = [bwrap, "--unshare-user", "--unshare-net", "--dev-bind", "/", "/"]
        self._descriptors: list[int] = []
        self.join: tuple[str, ...] = ()  # put before a command to run it in the namespace

    def create(self, families: Sequence[socket.AddressFamily]) -> list[socket.socket]:
        """Create the namespace, and return a raw TCP socket in it for each of `families`.

        Return no sockets if the system forbids raw ones. Raise `OSError` on any other failure.
        """
        try:
            prefix = [*self._create, "--cap-add", "CAP_NET_RAW", "--"]
            user, network, *others = _receive_descriptors(prefix, families, socket.SOCK_RAW)
        except OSError:
            user, network, *others = _receive_descriptors([*self._create, "--"], [], socket.SOCK_RAW)
        self._descriptors = [user, network]
        directory = f"/proc/{os.getpid()}/fd"
        namespaces = (f"--user={directory}/{user}", f"--net={directory}/{network}")
        self.join = (self._nsenter, *namespaces, "--preserve-credentials", "--")
        return [socket.socket(fileno=number) for number in others]

    def sockets(self, families: Sequence[socket.AddressFamily]) -> list[socket.socket]:
        """Return unbound TCP sockets that belong to the created namespace. Raise `OSError` on failure."""
        assert self.join
        user, network, *others = _receive_descriptors(self.join, families, socket.SOCK_STREAM)
        os.close(user)
        os.close(network)
        return [socket.socket(fileno=number) for number in others]

    def close(self) -> None:
        """Close this process's handles to the namespace, which disappears when its last process exits."""
        while self._descriptors:
            os.close(self._descriptors.pop())


def _receive_descriptors(prefix: Sequence[str], families: Sequence[int], kind: int) -> list[int]:
    """Create sockets inside a network namespace, and return their file descriptors.

    `prefix` is the start of a command line that creates or enters the namespace. The result lists the user
    namespace, then the network namespace, then one socket for each of `families`.
    """
    argv = [*prefix, *PYTHON, "-c", _SEND_DESCRIPTORS, *(f"{each:d},{kind:d}" for each in families)]
    ours, theirs = socket.socketpair()
    with ours, theirs:
        try:
            subprocess.run(  # noqa: S603 - the script is a constant
                argv,
                stdin=theirs.fileno(),
                capture_output=True,
                cwd="/",
                timeout=NAMESPACE_START_SECONDS,
                start_new_session=True,
                check=True,
            )
        except subprocess.SubprocessError as error:
            lines = (getattr(error, "stderr", None) or b"").decode(errors="replace").strip().splitlines()
            cause = lines[-1] if lines else "the process failed or timed out"
            raise OSError(f"cannot set up the sandbox's network: {cause}") from None
        if sys.platform != "linux":
            raise OSError("this sandbox needs Linux")
        numbers = array.array("i")
        expected = 2 + len(families)
        space = socket.CMSG_SPACE(expected * numbers.itemsize)
        for _, _, data in ours.recvmsg(1, space, socket.MSG_CMSG_CLOEXEC | socket.MSG_DONTWAIT)[1]:
            numbers.frombytes(data)
    if len(numbers) != expected:
        for number in numbers:
            os.close(number)
        raise OSError("cannot set up the sandbox's network: too many open files")
    return list(numbers)


class RefusedPorts:
    """Finds the ports that a sandbox's private `localhost` refused, but the user's machine would accept.

    Tessera cannot listen on those ports in the sandbox, because tests must be free to. So it watches the
    kernel's replies to connection attempts, through raw sockets in the sandbox's namespace. Thread-safe.
    """

    def __init__(self, watchers: Sequence[socket.socket]) -> None:
        """Take over the raw TCP sockets `watchers`. There are none if the system forbids them."""
        self._watchers = watchers
        self._refused: set[int] = set()
        self._served: set[int] = set()  # by the sandbox itself, such as a test server after it has started
        self._lock = threading.Lock()
        for watcher in watchers:
            watcher.setblocking(False)
            _receive_only_replies(watcher)

    def read(self) -> None:
        """Process the packets that have arrived."""
        with self._lock:
            for watcher in self._watchers:
                with suppress(OSError):
                    while packet := watcher.recv(_PACKET_BYTES):
                        self._note(packet[_HEADER_BYTES[watcher.family] :])

    def take(self, output: str) -> list[int]:
        """Return and forget the refused ports on which this machine listens.

        Without raw sockets, rely on the ports that a failed command's `output` names.
        """
        self.read()
        with self._lock:
            ports = self._refused - self._served
            self._refused = set()
        if not self._watchers and "refused" in output.lower():
            ports = set(map(int, _LOCAL_PORT.findall(output)))
        return sorted(ports and ports & _listening_ports())

    def close(self) -> None:
        """Close the raw sockets."""
        for watcher in self._watchers:
            watcher.close()

    def _note(self, header: bytes) -> None:
        with suppress(struct.error):  # a packet from before the filter was attached
            port, sequence, flags = struct.unpack_from("!H2xI5xB", header)
            if flags == _TCP_REFUSED and not sequence:
                self._refused.add(port)
            elif flags & _TCP_ACCEPTED == _TCP_ACCEPTED:
                self._served.add(port)


def _receive_only_replies(watcher: socket.socket) -> None:
    """Make the kernel drop the packets that neither accept nor reset a connection, with a BPF program."""
    instructions = (
        (0x30, 0, 0, _HEADER_BYTES[watcher.family] + _FLAGS_OFFSET),  # load the flags
        (0x45, 0, 1, 0x06),  # skip the next instruction unless SYN or RST is set
        (0x06, 0, 0, _PACKET_BYTES),  # keep the packet
        (0x06, 0, 0, 0),  # drop it
    )
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *each) for each in instructions))
    reference = struct.pack("HP", len(instructions), ctypes.addressof(program))
    with suppress(OSError):  # it only saves time
        watcher.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, reference)


def _listening_ports() -> set[int]:
    with suppress(psutil.Error, OSError):
        servers = (each for each in psutil.net_connections("tcp") if each.status == psutil.CONN_LISTEN)
        return {each.laddr.port for each in servers if each.laddr and each.laddr.ip in _ON_LOOPBACK}
    return set()
