"""A proxy that adds what miniflare lacks: the size limits and the error responses of production D1.

Source: developers.cloudflare.com/d1/platform/limits. Miniflare itself enforces the limits on parameters,
statement length, columns and `LIKE` patterns.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import apsw
import httpx

from tests.system.cloudflare.databases import SECRET

RPC_BYTES_MAX = 32 << 20
VALUE_BYTES_MAX = 2_000_000  # also of a whole row
FUNCTION_ARGUMENTS_MAX = 32
Response = tuple[int, bytes]


def d1_error(message: str) -> Response:
    """Return the database Worker's response when D1 throws an error."""
    return 409 if "SQLITE_" in message else 503, json.dumps({"refused": f"D1_ERROR: {message}"}).encode()


def is_write(body: bytes) -> bool:
    """Return True if a request commits operations."""
    return b"lost mark" in body


@cache
def has_too_many_arguments(statement: str) -> bool:
    """Return True if SQLite's parser refuses a statement under D1's limit on a function's arguments."""
    with closing(apsw.Connection(":memory:")) as parser:
        parser.limit(apsw.SQLITE_LIMIT_FUNCTION_ARG, FUNCTION_ARGUMENTS_MAX)
        try:
            parser.execute(f"explain {statement}")
        except apsw.Error as error:  # most name a missing table, which SQLite notices only after parsing
            return "too many arguments on function" in str(error)
    return False


def oversized_tables(http: httpx.Client, target: str) -> list[str]:
    """Return the tables with a row that D1 would have refused."""

    def query(statements: list[str]) -> list[list[list[str]]]:
        batch = {"statements": [[statement, []] for statement in statements]}
        response = http.post(target, json=batch, headers={"authorization": f"Bearer {SECRET}"})
        return response.raise_for_status().json()["rows"]

    (tables,) = query(["select name from sqlite_schema where sql like 'create table%strict%'"])
    if not tables:
        return []
    checks = []
    for (table,), columns in zip(
        tables, query([f"pragma table_info({name})" for (name,) in tables]), strict=True
    ):
        size = " + ".join(f'coalesce(octet_length("{column[1]}"), 0)' for column in columns)
        checks.append(f"select '{table}' from {table} where {size} > {VALUE_BYTES_MAX} limit 1")
    return [rows[0][0] for rows in query(checks) if rows]


@dataclass
class Production:
    """The proxy's state. `intercept` is called with each request, and may respond in place of the Worker."""

    url: str = ""
    intercept: Callable[[bytes], Response | None] = lambda _: None
    requests: int = 0
    largest_response: int = 0  # in bytes
    user_agents: set[str | None] = field(default_factory=set)
    violations: list[str] = field(default_factory=list)  # limits that a request or its result exceeded


@contextmanager
def production(url: str) -> Iterator[Production]:
    """Run the proxy in front of the store at `url`. Fails at the end if a limit was exceeded."""
    state = Production()
    target = url.replace("d1://", "http://") + "/batch"

    def forward(body: bytes, authorization: str) -> Response:
        statements = json.loads(body)["statements"]
        if any(has_too_many_arguments(text) for text, _ in statements):
            state.violations.append("a function with more than 32 arguments")
            return d1_error("too many arguments on function: SQLITE_ERROR")
        if len(body) > VALUE_BYTES_MAX:
            values = [value for _, params in statements for value in params]
            if any(isinstance(value, str) and len(value.encode()) > VALUE_BYTES_MAX for value in values):
                state.violations.append("a value of more than 2 MB")
                return d1_error("string or blob too big: SQLITE_TOOBIG")
        response = http.post(target, content=body, headers={"authorization": authorization})
        state.largest_response = max(state.largest_response, len(response.content))
        if (size := max(len(body), len(response.content))) > RPC_BYTES_MAX:
            state.violations.append(f"{size} bytes in one call")
            return d1_error("Serialized RPC arguments or return values are limited to 32MiB")
        return response.status_code, response.content

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["content-length"]))
            state.requests += 1
            state.user_agents.add(self.headers["user-agent"])
            status, content = state.intercept(body) or forward(body, self.headers["authorization"])
            self.send_response(status)
            self.send_header("content-length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        def log_message(self, *_: object) -> None:
            """Log nothing."""

    with (
        httpx.Client(timeout=120, verify=False, headers={"accept-encoding": "identity"}) as http,
        ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server,
    ):
        thread = threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True)
        thread.start()
        state.url = f"d1://127.0.0.1:{server.server_port}{urlsplit(url).path}"
        try:
            yield state
        finally:
            server.shutdown()
            thread.join()
        assert oversized_tables(http, target) == []
    assert state.violations == []
