"""Send single HTTP requests through the user's proxy, with the user's CA certificates.

This uses httpx's transports directly because `httpx.Client` logs every URL, and the download URL of a CI
job's output can contain a secret signature.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from typing import Final

import httpx

from tessera.core.errors import InvalidRequest
from tessera.core.network.proxies import proxy_for
from tessera.repository.forges.model import ForgeError, ForgeUnavailable

CONNECT_SECONDS: Final = 10.0
READ_SECONDS: Final = 60.0  # Gitea merges a pull request before it responds
_NOT_TLS: Final = ("WRONG_VERSION_NUMBER", "record layer failure")  # depends on the version of OpenSSL
_HEADERS: Final = {"user-agent": "tessera", "accept-encoding": "gzip"}


class Transport:
    """Connection pools for any host. Thread-safe."""

    def __init__(self, read_seconds: float = READ_SECONDS) -> None:
        self._timeout = httpx.Timeout(read_seconds, connect=min(read_seconds, CONNECT_SECONDS)).as_dict()
        self._pools: dict[tuple[bool, str | None], httpx.HTTPTransport] = {}
        self._lock = threading.Lock()

    @contextmanager
    def stream(
        self, method: str, url: httpx.URL, headers: Mapping[str, str], body: object = None
    ) -> Iterator[httpx.Response]:
        """Context manager that sends a request and yields the response with its body unread.

        `body` is sent as JSON. Redirects are not followed.
        """
        request = httpx.Request(
            method, url, headers={**_HEADERS, **headers}, json=body, extensions={"timeout": self._timeout}
        )
        try:
            with closing(self._pool(url).handle_request(request)) as response:
                response.request = request
                yield response
            return
        except (httpx.HTTPError, UnicodeError) as error:  # its message may quote a header
            is_untrusted = "CERTIFICATE_VERIFY_FAILED" in str(error)
            cause = type(error).__name__
            is_plain = any(sign in str(error) for sign in _NOT_TLS)
        address = url.netloc.decode()
        if is_plain:
            raise ForgeError(
                f"{address} does not use TLS: if the forge serves plain HTTP, use http:// in `url` under"
                " [forge]. Otherwise, check the port and any proxy"
            )
        if is_untrusted:
            raise ForgeError(
                f"the certificate of {url.host} is not trusted: set SSL_CERT_FILE to a CA certificate that"
                " signed it"
            )
        raise ForgeUnavailable(f"{address} did not respond ({cause}): check the network and any proxy")

    def close(self) -> None:
        """Close the connections."""
        with self._lock:
            while self._pools:
                self._pools.popitem()[1].close()

    def _pool(self, url: httpx.URL) -> httpx.HTTPTransport:
        try:
            key = is_tls, proxy = url.scheme == "https", proxy_for(str(url))
            with self._lock:
                if key not in self._pools:
                    self._pools[key] = httpx.HTTPTransport(verify=is_tls, proxy=proxy)
                return self._pools[key]
        except InvalidRequest as error:
            raise ForgeError(error.detail) from None
        except OSError as error:
            raise ForgeError(f"cannot load CA certificates ({error.strerror}): check SSL_CERT_FILE") from None
