"""The sandbox's list of hosts. Every server is a loopback listener of the test, and every name is made up."""

import base64
import http.server
import ipaddress
import os
import socket
import socketserver
import ssl
import struct
import subprocess
import sys
import threading
from contextlib import ExitStack, closing, suppress

import psutil
import pytest
import trustme

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.git.repository import Repository
from tessera.repository.permissions import hosts
from tessera.repository.permissions.hosts import AllowList, Endpoint
from tessera.repository.sandbox import entry, proxy
from tessera.repository.sandbox.policy import Access
from tessera.repository.sandbox.sandbox import Sandbox
from tessera.repository.workspace.workspaces import Workspaces
from tests.support.waiting import until

PYTHON = f"{os.path.realpath(sys.executable)} -I -S"


class Echo(socketserver.BaseRequestHandler):
    """Returns what it receives, but only after the client has ended its side."""

    def handle(self):
        with suppress(OSError), self.request.makefile("rb") as file:
            self.request.sendall(file.read())


class Web(http.server.BaseHTTPRequestHandler):
    """Records requests. As a proxy, it responds to them itself, and echoes in tunnels."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.server.requests.append((self.path, dict(self.headers)))
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello")

    def do_POST(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        for _ in range(int(self.headers["Content-Length"])):
            self.wfile.write(b"1\r\n%s\r\n" % self.rfile.read(1))
        self.wfile.write(b"0\r\n\r\n")

    def do_CONNECT(self):
        self.server.requests.append((self.path, dict(self.headers)))
        self.close_connection = True
        if self.path.startswith("refused."):
            self.wfile.write(b"HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n")
        else:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\nearly ")
            self.wfile.write(self.rfile.readline())

    def log_message(self, *_):
        pass


class Listener(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def handle_error(self, *_):
        """Ignore clients that disconnect."""


@pytest.fixture(autouse=True)
def no_upstream(monkeypatch):
    for name in list(os.environ):
        if name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)


@pytest.fixture
def stack():
    with ExitStack() as cleanup:
        yield cleanup


@pytest.fixture
def listen(stack):
    def start(handler, tls=None):
        server = stack.enter_context(Listener(("127.0.0.1", 0), handler))
        server.requests = []
        server.port = server.server_address[1]
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        stack.callback(server.shutdown)
        return server

    return start


class ProxyClient:
    """A proxy on loopback, for which every name resolves to 127.0.0.1."""

    def __init__(self, stack, entries, env=None, connections_max=proxy.CONNECTIONS_MAX):
        self.stack = stack
        self.blocked = []
        self.lookups = []
        self.proxy = proxy.Proxy(self.blocked.append, env or {}, self.resolve)
        self.password = self.proxy.grant(AllowList.of(entries))
        listener = socket.create_server(("127.0.0.1", 0))
        self.address = listener.getsockname()
        self.server = stack.enter_context(closing(proxy.Server(connections_max)))
        self.server.serve(listener, self.proxy.handle)

    def resolve(self, name):
        self.lookups.append(name)
        if name.startswith("missing."):
            raise socket.gaierror("no such name")
        return ["127.0.0.1"]

    def send(self, line, headers="", body=b"", password=None):
        login = base64.b64encode(f"tessera:{password or self.password}".encode()).decode()
        head = f"{line} HTTP/1.1\r\nHost: other.test\r\nProxy-Authorization: Basic {login}\r\n{headers}\r\n"
        connection = self.stack.enter_context(socket.create_connection(self.address, timeout=500))
        connection.sendall(head.encode() + body)
        return connection

    def ask(self, *arguments, **options):
        with self.send(*arguments, **options) as connection:
            return read(connection).decode()


def read(connection, end=None):
    data = b""
    while (end is None or not data.endswith(end)) and (more := connection.recv(1 if end else 65_536)):
        data += more
    return data


@pytest.mark.parametrize(
    ("listed", "allowed", "blocked"),
    [
        ("Name.test.", "name.test:80 NAME.test.:443", "name.test:22 a.name.test:443 name.test.evil.test:443"),
        ("*.name.test", "a.name.test:443 a.b.name.test:80", "name.test:443 aname.test:443 a.name.test:81"),
        ("name.test:8443", "name.test:8443", "name.test:443"),
        ("192.0.2.1", "192.0.2.1:443 [::ffff:192.0.2.1]:80", "192.0.2.1:22 192.0.2.2:443"),
        ("2001:DB8::1", "[2001:db8:0::1]:443", "[2001:db8::2]:443"),
        ("localhost:5432", "localhost:5432 127.0.0.1:5432 [::1]:5432", "localhost:80 127.0.0.2:5432"),
        ("127.0.0.1:5432", "localhost:5432", "[::1]:5432 0.0.0.0:5432"),
    ],
)
def test_an_entry_allows_only_its_hosts_and_ports(listed, allowed, blocked):
    allows = AllowList.of([listed]).allows

    assert [
        each for each in f"{allowed} {blocked}".split() if allows(hosts.endpoint(each))
    ] == allowed.split()


def test_invalid_entries_are_refused_when_the_file_is_read(tmp_path):
    for text in (
        *("https://a.test", "a.test/x", "*", "a.*.test", "*.192.0.2.1", "a.test:0", "a.test:65536", "a b"),
        *("127.1", "0x7f.0.0.1", "0.0.0.0:80", "localhost", "::1", "bücher.test", "192.0.2.0/24", "[a]:1"),
    ):
        with pytest.raises(ValueError, match=r"under \[sandbox]"):
            hosts.parse(text)
    (tmp_path / "swarm.toml").write_text('[[agents]]\ncommand = "true"\n[sandbox]\nnetwork = ["localhost"]')
    with pytest.raises(InvalidRequest, match='needs a port, as in "localhost:5432"'):
        config.read(tmp_path / "swarm.toml")
    urls = ("https://u:p@Model.test/v1", "http://[::1]:8080", "http://localhost", "model.test", "http://[")
    assert list(map(hosts.entry_for_url, urls)) == [
        "model.test:443",
        "[::1]:8080",
        "localhost:80",
        None,
        None,
    ]


@pytest.mark.parametrize(
    ("entries", "usable"),
    [
        ("name.test", ""),
        ("*.test:443", ""),
        ("name.test:443", "127.0.0.1 10.0.0.1 fd00::1 64:ff9b::a00:1 100.64.0.1"),
        ("name.test 10.0.0.1 169.254.0.1", "10.0.0.1 169.254.0.1"),
    ],
)
def test_internal_addresses_must_be_listed_deliberately(entries, usable):
    """This only classifies addresses, and connects to none."""
    internal = ["127.0.0.1", "10.0.0.1", "fd00::1", "64:ff9b::a00:1", "100.64.0.1", "169.254.0.1", "fe80::1"]
    addresses = list(map(ipaddress.ip_address, internal))

    found = proxy.usable(addresses, Endpoint("name.test", 443), AllowList.of(entries.split()))

    assert list(map(str, found)) == usable.split()


def test_tunnels_pass_early_data_and_half_close(stack, listen):
    port = listen(Echo).port
    data = os.urandom(1_000_000)
    connection = ProxyClient(stack, [f"echo.test:{port}"]).send(f"CONNECT echo.test:{port}", body=data)
    connection.shutdown(socket.SHUT_WR)

    assert read(connection) == b"HTTP/1.1 200 Connection established\r\n\r\n" + data


def test_a_reset_or_the_proxys_end_closes_both_sides_of_a_tunnel(stack):
    listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    target = f"127.0.0.1:{listener.getsockname()[1]}"
    with ExitStack() as running:
        client = ProxyClient(running, [target])
        client.stack = stack
        pairs = [(client.send(f"CONNECT {target}"), stack.enter_context(listener.accept()[0])) for _ in "ab"]
        for near, _ in pairs:
            read(near, b"\r\n\r\n")
        near, far = pairs[0]
        near.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        near.close()
        assert read(far) == b""
    assert list(map(read, pairs[1])) == [b"", b""]


def test_plain_requests_stream_and_reach_only_the_checked_host(stack, listen):
    web = listen(Web)
    host = f"web.test:{web.port}"
    client = ProxyClient(stack, [host])

    response = client.ask(f"GET http://{host}?q", "Accept: a\r\n", b"GET /second HTTP/1.1\r\nHost: a\r\n\r\n")

    assert response == "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello"
    assert web.requests == [("/?q", {"Host": host, "Accept": "a", "Connection": "close"})]
    connection = client.send(f"POST http://{host}/", "Content-Length: 2\r\nExpect: 100-continue\r\n")
    assert read(connection, b"\r\n\r\n").startswith(b"HTTP/1.1 100")
    connection.sendall(b"x")
    assert read(connection, b"\r\n1\r\nx\r\n").startswith(b"HTTP/1.1 200")
    connection.sendall(b"y")
    assert read(connection) == b"1\r\ny\r\n0\r\n\r\n"


def test_refusals_explain_themselves(stack, listen):
    web = listen(Web)
    client = ProxyClient(stack, [f"*.wild.test:{web.port}", "missing.test"])
    client.proxy.grant(AllowList.of(["unlisted.test"]))

    unlisted = client.ask("CONNECT unlisted.test:443")
    assert unlisted.startswith("HTTP/1.1 403 Blocked by the network setting in the [sandbox] section")
    assert 'add "unlisted.test" to `hosts`' in unlisted
    assert f'add "127.0.0.1:{web.port}"' in client.ask(f"GET http://127.0.0.1:{web.port}/")
    for status, line, options in [
        (403, "HEAD http://unlisted.test/", {}),
        (407, f"CONNECT a.wild.test:{web.port}", {"password": "wrong"}),
        (400, "CONNECT missing.test", {}),
        (400, "GET /", {}),
        (400, "GET http://missing.test@unlisted.test/", {}),
        (400, "not a request", {}),
        (431, "GET http://missing.test/", {"headers": f"Large: {'x' * 3 * proxy.HEAD_BYTES_MAX}\r\n"}),
    ]:
        assert client.ask(line, **options).startswith(f"HTTP/1.1 {status} "), line
    assert client.lookups == []
    internal = client.ask(f"GET http://a.wild.test:{web.port}/")
    assert f'internal address 127.0.0.1: to allow it, add "a.wild.test:{web.port}"' in internal
    assert "cannot reach missing.test:443: no such name" in client.ask("CONNECT missing.test:443")
    assert (len(client.blocked), web.requests) == (4, [])


def test_connections_beyond_the_limit_wait(stack, listen):
    target = f"echo.test:{listen(Echo).port}"
    client = ProxyClient(stack, [target], connections_max=1)
    first = client.send(f"CONNECT {target}")
    read(first, b"\r\n\r\n")
    second = client.send("CONNECT unlisted.test:443")
    first.sendall(b"x" * 1_000_000)  # keeps the proxy's loop turning
    assert client.blocked == []

    first.shutdown(socket.SHUT_WR)
    assert len(read(first)) == 1_000_000
    assert read(second).startswith(b"HTTP/1.1 403")


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_the_users_own_proxy_carries_allowed_requests(stack, listen, scheme, tmp_path, monkeypatch):
    authority = trustme.CA()
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    authority.issue_cert("127.0.0.1").configure_cert(tls)
    authority.cert_pem.write_to_path(tmp_path / "authority.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "authority.pem"))
    upstream = listen(Web, tls if scheme == "https" else None)
    web = listen(Web)
    url = f"{scheme}://me:dummy%40secret@127.0.0.1:{upstream.port}"
    env = {"HTTPS_PROXY": url, "http_proxy": url, "NO_PROXY": "192.0.2.0/24, *.near.test"}
    client = ProxyClient(stack, ["*.far.test", f"a.near.test:{web.port}", f"127.0.0.1:{web.port}"], env)

    assert client.ask("CONNECT a.far.test:443", body=b"late\n").endswith("\r\n\r\nearly late\n")
    second = b"GET http://unlisted.test/ HTTP/1.1\r\nHost: unlisted.test\r\n\r\n"
    assert client.ask("GET http://a.far.test/x", body=second).endswith("hello")
    assert "upstream proxy responded with status 407" in client.ask("CONNECT refused.far.test:443")
    assert client.ask("CONNECT unlisted.test:443").startswith("HTTP/1.1 403")
    for host in ("a.near.test", "127.0.0.1"):
        assert client.ask(f"GET http://{host}:{web.port}/").endswith("hello")

    login = "Basic " + base64.b64encode(b"me:dummy@secret").decode()
    assert [(path, headers["Proxy-Authorization"]) for path, headers in upstream.requests] == [
        (path, login) for path in ("a.far.test:443", "http://a.far.test/x", "refused.far.test:443")
    ]
    assert (client.lookups, len(web.requests)) == (["a.near.test"], 2)
    socks = ProxyClient(stack, ["a.test"], {"ALL_PROXY": url.replace(scheme, "socks5")})
    assert socks.ask("CONNECT a.test:443").endswith("ALL_PROXY is not an http:// or https:// URL\n")


def workspaces_with(project, network, say=print, **settings):
    repository = Repository(project.path, real_runtime())
    sandbox = Sandbox.open(config.Sandbox(backend="bubblewrap", network=network), say)
    worktrees = [repository.worktrees.begin(name, 1, repository.local_target())[0] for name in "ab"]
    return Workspaces(repository, config.Workspace(**settings), say, sandbox), *worktrees


def held():
    threads = [thread for thread in threading.enumerate() if "network" in thread.name]
    process = psutil.Process()
    links = []
    for name in os.listdir("/proc/self/fd"):
        with suppress(OSError):
            links.append(os.readlink(f"/proc/self/fd/{name}"))
    return threads, {link for link in links if not link.startswith(("/", "pipe"))}, process.children()


@pytest.mark.external
def test_a_worktree_has_its_own_network(project, listen, stack, monkeypatch):
    upstream, listed, model, unlisted = (listen(Web) for _ in range(4))
    monkeypatch.setenv("http_proxy", f"http://me:dummy-secret@127.0.0.1:{upstream.port}")
    # On the host, the port of the worktree's own server belongs to `unlisted`.
    server = (
        f"import socket, os; s = socket.create_server(('127.0.0.1', {unlisted.port}))\n"
        "if os.fork(): os._exit(0)\n"
        "while c := s.accept()[0]: c.recv(999); c.send(b'HTTP/1.0 200 OK\\r\\n\\r\\nown'); c.close()"
    )
    said = []
    network = ("packages.test", f"localhost:{listed.port}")
    workspaces, first, second = workspaces_with(
        project, network, said.append, setup=f'{PYTHON} -c "{server}"'
    )
    before = held()
    stack.callback(workspaces.release, first)
    workspaces.prepare(first)
    agent = Access(hosts=("model.test", f"127.0.0.1:{model.port}"))
    local = (f"localhost:{each.port}" for each in (unlisted, listed, model))
    urls = " ".join(["packages.test", "model.test", *local])

    def fetch(worktree, *access):
        script = f'for url in {urls}; do curl -fsm 30 "http://$url" || printf -- -; echo; done'
        return workspaces.launcher(worktree, *access).run(script, timeout=500).output.split()

    assert fetch(first) == ["hello", "-", "own", "hello", "-"]
    assert fetch(first, agent) == ["hello", "hello", "own", "hello", "hello"]
    assert fetch(first)[1] == "-"
    assert fetch(second) == ["hello", "-", "-", "hello", "-"]
    assert said == [
        "the sandbox blocked a connection to model.test:80:"
        ' to allow it, add "model.test" to `hosts` in the [sandbox] section of swarm.toml'
    ]
    assert unlisted.requests == []
    assert "dummy-secret" not in str(workspaces.launcher(first).command(["true"]))
    clash = workspaces.launcher(first, Access(hosts=(f"localhost:{unlisted.port}",))).run("true", timeout=500)
    assert f"cannot forward 127.0.0.1:{unlisted.port} into the sandbox" in clash.output

    workspaces.release(first)
    Workspaces(Repository(project.path, real_runtime()), config.Workspace(), print).remove(
        second, "By another worker"
    )
    assert fetch(first) == ["hello", "-", "-", "hello", "-"]
    workspaces.release(first)
    until(lambda: held() == before)


@pytest.mark.external
def test_an_open_network_excludes_abstract_sockets_if_the_kernel_can(project, stack):
    name = f"\0tessera-test-{os.urandom(8).hex()}"
    listener = stack.enter_context(socket.socket(socket.AF_UNIX))
    listener.bind(name)
    listener.listen()
    workspaces, worktree, _ = workspaces_with(project, "open")
    probe = [
        *PYTHON.split(),
        "-c",
        f"import _socket as s; print(s.socket(s.AF_UNIX).connect_ex({name!r}) == 0)",
    ]

    reached = workspaces.launcher(worktree).run(probe, timeout=500).output

    assert subprocess.check_output(probe, text=True) == "True\n"
    assert reached == str(not entry.scope_abstract_sockets(apply=False))
    assert reached == str("abstract Unix sockets" in " ".join(workspaces.sandbox.describe()))


def test_connections_share_a_lookup_unless_it_failed(stack, listen):
    web = listen(Web)
    client = ProxyClient(stack, [f"name.test:{web.port}", "missing.test"])

    for _ in range(2):
        assert client.ask(f"GET http://name.test:{web.port}/").endswith("hello")
        assert "no such name" in client.ask("CONNECT missing.test:443")

    assert client.lookups == ["name.test", "missing.test", "missing.test"]
