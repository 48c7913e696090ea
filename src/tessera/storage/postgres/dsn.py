"""Parses a store's PostgreSQL URL: libpq's parameters, and Tessera's own."""

from __future__ import annotations

import os
import re
import socket
from itertools import cycle
from typing import Any, Final

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from tessera.core.errors import InvalidRequest
from tessera.core.limits import CONNECT_SECONDS_MAX
from tessera.storage.postgres.redacted import shown

# Hosting providers and applications add these for other drivers. None of them affects security.
_IGNORED: Final = (
    "supa|workaround|pgbouncer|connection_limit|pool_timeout|prepared_statement_cache_size|"
    "statement_cache_size|prepare_threshold|command_timeout|async_fallback"
)
# asyncpg's name for `sslmode`. libpq itself accepts only `ssl=true`.
_SSL: Final = re.compile(r"(?<=[?&])ssl=(disable|allow|prefer|require|verify[-_](?:ca|full))(?=&|$)")
_OWN_PARAMETER: Final = re.compile(rf"(?<=[?&])(schema|pool_mode|pool_size|{_IGNORED})=([^&]*)&?")
DEFAULT_PORT: Final = 5432
_DRIVER: Final = re.compile(r"^(\w+)\+\w+")  # as in SQLAlchemy's postgresql+psycopg://
_SEARCH_PATH: Final = re.compile(r"(?<!\S)(?:-c\s*|--)search[_-]path=((?:\\.|\S)+)", re.IGNORECASE)


class Dsn:
    """A libpq URL with one or more hosts. `shown` is the URL without its password."""

    def __init__(self, url: str) -> None:
        self.shown = shown(url)
        tessera_params: dict[str, str] = dict(_OWN_PARAMETER.findall(url))
        self.schema = tessera_params.get("schema")
        self.pool_mode = tessera_params.get("pool_mode")
        if self.schema is not None and not re.fullmatch(r"(?!pg_)[\w-]{1,63}", self.schema, re.ASCII):
            raise InvalidRequest(
                "invalid PostgreSQL URL: schema must be 1 to 63 letters, digits, hyphens or underscores, "
                "and must not start with pg_"
            )
        if self.pool_mode not in (None, "session", "transaction"):
            raise InvalidRequest("invalid PostgreSQL URL: pool_mode must be session or transaction")
        self.pool_size = _pool_size(tessera_params["pool_size"]) if "pool_size" in tessera_params else None
        url = _DRIVER.sub(r"\1", _OWN_PARAMETER.sub("", url))
        if "sslmode=" not in url:  # two settings are rejected, because one could weaken the other
            url = _SSL.sub(lambda match: f"sslmode={match[1].replace('_', '-')}", url)
        try:
            args = conninfo_to_dict(url)
        except psycopg.Error:
            args = None
        # libpq's messages may quote part of the password. It takes one with a slash for a port.
        if args is None or not re.fullmatch(r"[\d,]*", str(args.get("port", ""))):
            raise InvalidRequest(f"invalid PostgreSQL URL: {_problem(url)}")
        self._secrets = [str(args[name]) for name in ("password", "sslpassword") if args.get(name)]
        if str(args.get("host")).endswith(".neon.tech") and "-pooler" not in url:
            # Neon's proxy invents process ids as a pooler does, but pools only endpoints with this suffix.
            self.pool_mode = self.pool_mode or "session"
        # The default is not sent on connecting, because PgBouncer would pass it on to unnamed clients.
        self.application_name = args.get("application_name", "tessera")
        self._options = str(args.get("options", ""))
        if self._options:  # a pooler would reject or ignore the search path, so it is set after connecting
            args["options"] = _SEARCH_PATH.sub("", self._options).strip()
        settings: dict[str, Any] = (
            {
                "connect_timeout": CONNECT_SECONDS_MAX,
                "keepalives_idle": 30,
                "keepalives_interval": 5,
                "keepalives_count": 3,
                "tcp_user_timeout": 20_000,
                "target_session_attrs": "read-write",  # with several hosts, choose the primary
            }
            | args
            | {"client_encoding": "utf8"}
        )
        self.conninfo = make_conninfo("", **settings)

    def search_path(self, default_options: str) -> str | None:
        """Return the search path that the user asked for, if any.

        `default_options` are those that libpq found elsewhere, such as in `PGOPTIONS`.
        """
        if self.schema:
            return f'"{self.schema}"'
        paths = _SEARCH_PATH.findall(self._options or default_options)
        return re.sub(r"\\(.)", r"\1", paths[-1]) if paths else None

    def leads_to(self, host: str, port: int, database: str) -> bool:
        """Return True if the URL names this database, on this server or pooler."""
        defaults = psycopg.pq.Conninfo.get_defaults()
        args = {entry.keyword.decode(): entry.val.decode() for entry in defaults if entry.val}
        args |= {name: str(value) for name, value in conninfo_to_dict(self.conninfo).items()}
        if "service" in args or database != args.get("dbname", args.get("user")):
            return False
        hosts = args.get("host", args.get("hostaddr", "")).split(",")
        ports = [int(entry or DEFAULT_PORT) for entry in args.get("port", "").split(",")]
        return any(number == port and _is_same_host(name, host) for name, number in zip(hosts, cycle(ports)))

    def cleaned(self, text: str) -> str:
        """Return `text` with the URL's passwords redacted."""
        for secret in self._secrets:
            text = text.replace(secret, "***")
        return text


def _is_same_host(first: str, second: str) -> bool:
    return first == second or not _addresses(first).isdisjoint(_addresses(second))


def _addresses(host: str) -> set[object]:
    if host.startswith("/"):  # a socket's directory
        return {os.path.realpath(host)}
    try:
        return {address[0] for *_, address in socket.getaddrinfo(host, None)}
    except (OSError, UnicodeError):
        return set()


def _pool_size(text: str) -> int:
    if not re.fullmatch(r"[0-9]{1,3}", text) or int(text) < 2:
        raise InvalidRequest("invalid PostgreSQL URL: pool_size must be an integer from 2 to 999")
    return int(text)


def _problem(url: str) -> str:
    """Explain why libpq rejects a URL, without quoting anything that may be part of a password."""
    known = {option.keyword.decode() for option in psycopg.pq.Conninfo.get_defaults()}
    names = re.findall(r"[?&](\w+)=", url.rpartition("@")[2])
    if "password=" not in url and (unknown := [name for name in names if name not in known]):
        return f"PostgreSQL has no connection parameter named {', '.join(unknown)}; correct or remove it"
    return "expected postgresql://user@host:port/database, with special characters percent-encoded"
