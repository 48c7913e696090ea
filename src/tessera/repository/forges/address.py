"""Derive a forge's host, API and repository from the URL of the repository's web page.

A forge is the service that hosts the repository: GitHub, Gitea or Forgejo.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlsplit

_PATH: Final = re.compile(r"((?:/[\w.~-]+)*)/([\w.-]+/[\w.-]+)", re.ASCII)
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
GITHUB: Final = "github.com"


@dataclass(frozen=True)
class Address:
    """The location of a repository on a forge."""

    is_github: bool
    scheme: str
    host: str  # with the port, unless that is the scheme's default
    prefix: str  # the path under which the forge is installed, or ""
    repository: str  # OWNER/NAME

    @classmethod
    def parse(cls, kind: str, url: str) -> Address:
        """Parse a repository's URL. Raise `ValueError`, without quoting the URL, if it is invalid."""
        invalid = ValueError("`url` must be the repository's web page, such as https://HOST/OWNER/NAME")
        try:
            parts = urlsplit(url.strip())
            name = parts.hostname or ""
            port = parts.port
        except ValueError:
            raise invalid from None
        if "@" in parts.netloc:
            raise ValueError(
                "`url` must not contain a login: remove it, and set `token_env` to the name of the"
                " environment variable that holds the token"
            )
        path = _PATH.fullmatch(parts.path.rstrip("/").removesuffix(".git"))  # the prefix, then OWNER/NAME
        is_host = re.fullmatch(r"[\w.:-]+", name)
        if parts.scheme not in _DEFAULT_PORTS or not is_host or not path or parts.query or parts.fragment:
            raise invalid
        if {".", ".."} & set(path[0].split("/")) or (kind == "github" and path[1]):
            raise invalid
        host = GITHUB if name == f"www.{GITHUB}" else f"[{name}]" if ":" in name else name
        if port not in (None, _DEFAULT_PORTS[parts.scheme]):
            host += f":{port}"
        return cls(
            is_github=kind == "github", scheme=parts.scheme, host=host, prefix=path[1], repository=path[2]
        )

    @property
    def is_github_cloud(self) -> bool:
        """True if the forge is hosted by GitHub (github.com or ghe.com), not self-hosted."""
        return self.is_github and (self.host == GITHUB or self.host.endswith(".ghe.com"))

    @property
    def root(self) -> str:
        """The URL of the forge's home page, without a trailing slash."""
        return f"{self.scheme}://{self.host}{self.prefix}"

    @property
    def api(self) -> str:
        """The URL of the REST API, without a trailing slash."""
        if self.is_github_cloud:
            return f"https://api.{self.host}"
        return f"{self.root}/api/{'v3' if self.is_github else 'v1'}"
