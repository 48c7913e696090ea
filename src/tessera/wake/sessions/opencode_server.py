"""Requests to the HTTP server of an opencode terminal."""

from __future__ import annotations

import os
from base64 import b64encode
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from functools import lru_cache
from http.client import HTTPConnection, HTTPException, HTTPResponse
from typing import Any, Final, TypeVar
from urllib.parse import urlsplit

import msgspec
import psutil

from tessera.core.system.processes import PROCESS_ERRORS
from tessera.wake.limits import SOCKET_SECONDS_MAX
from tessera.wake.sessions import running_programs
from tessera.wake.sessions.session import Session

SERVER_KEY: Final = "OPENCODE_SERVER_PASSWORD"  # Defined by opencode for servers and clients.
_T = TypeVar("_T")


class RequestError(Exception):
    """No valid response was received. The server may still have processed the request."""


class NoServer(RequestError):
    """No server is listening at the address."""


class StatusError(RequestError):
    """The server returned an error status."""

    def __init__(self, status: int, content: bytes) -> None:
        super().__init__(f"{status} {content.decode(errors='replace')}"[:150])
        self.status = status


def is_version_2(session: Session) -> bool:
    """Return True if a session's program is known to be later than version 1."""
    return session.version.partition(".")[0] not in ("", "0", "1")


@lru_cache(maxsize=256)
def standalone_server(pid: int, started: str) -> tuple[str, str]:
    """Return the URL and `USER:PASSWORD` of the server that a terminal of version 2 runs as its child.

    The terminal generates the password. `started` keeps a reused PID from hitting the cache.
    """
    with suppress(*PROCESS_ERRORS):
        for child in psutil.Process(pid).children():
            if "--stdio" in child.cmdline() and (ports := running_programs.ports(child)):
                return f"http://127.0.0.1:{ports[0]}", f"opencode:{child.environ().get('OPENCODE_PASSWORD')}"
    raise NoServer(pid)


def request(
    session: Session,
    path: str,
    kind: type[_T],
    body: Mapping[str, Any] | None = None,
    seconds: float = SOCKET_SECONDS_MAX,
) -> _T:
    """Send a GET request, or a POST if there is a body, and decode the response."""
    with _response(session, path, body, seconds) as response:
        return msgspec.json.decode(response.read() or b"null", type=kind)


def data(session: Session, path: str, kind: type[_T]) -> _T:
    """Send a GET request, and decode the field `data`, in which version 2 returns most results."""
    with _response(session, path, None, SOCKET_SECONDS_MAX) as response:
        return msgspec.convert(msgspec.json.decode(response.read(), type=dict).get("data"), kind)


def started_turns(session: Session) -> Iterator[str]:
    """Yield the conversation's id whenever a server of version 2 starts a turn, until it exits."""
    with suppress(RequestError), _response(session, "/api/event", None, None) as events:
        for line in events:
            event = msgspec.json.decode(line.removeprefix(b"data:")) if line.startswith(b"data:") else {}
            if event.get("type") == "session.execution.started":
                yield event["data"]["sessionID"]


@contextmanager
def _response(
    session: Session, path: str, body: Mapping[str, Any] | None, seconds: float | None
) -> Iterator[HTTPResponse]:
    """Send a request. Errors in reading or decoding the response are raised as `RequestError` too."""
    port = urlsplit(session.address).port
    headers = {"content-type": "application/json"}
    if login := _login(session):
        headers["authorization"] = "Basic " + b64encode(login.encode()).decode()
    with closing(HTTPConnection("127.0.0.1", port, timeout=seconds)) as connection:
        try:
            connection.connect()
        except OSError as error:
            raise NoServer(session.address) from error
        try:
            sent = None if body is None else msgspec.json.encode(body)
            connection.request("GET" if body is None else "POST", path, sent, headers)
            with connection.getresponse() as response:
                if response.status >= 400:
                    raise StatusError(response.status, response.read())
                yield response
        except (OSError, HTTPException, msgspec.MsgspecError) as error:
            raise RequestError(f"{path}: {error!r}") from error


def _login(session: Session) -> str | None:
    if is_version_2(session):
        return standalone_server(session.pid, session.started)[1]
    password = os.environ.get(SERVER_KEY)
    return password and f"{os.environ.get('OPENCODE_SERVER_USERNAME') or 'opencode'}:{password}"
