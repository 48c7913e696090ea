"""The service's TLS certificate, which can be renewed without a restart."""

from __future__ import annotations

import ssl
from pathlib import Path

from tessera.core.errors import InvalidRequest
from tessera.core.loggers import get_logger

log = get_logger("tessera.service")


class Certificate:
    """A certificate and its private key. `context` gives each new connection the latest valid pair."""

    def __init__(self, certificate_path: str, key_path: str) -> None:
        """Load both PEM files. Raise `InvalidRequest`, with their names, if that fails."""
        self._certificate_path = certificate_path
        self._key_path = key_path
        self._contents = self._read()
        self._last_error = ""
        self.context = self._latest = self._load()
        self.context.sni_callback = self._use_latest  # also called if the client sends no name

    def reload(self) -> None:
        """Load the files again if they have changed. If they are invalid, keep the certificate and warn."""
        try:
            contents = self._read()
            if contents != self._contents:
                self._latest = self._load(password=b"")  # a prompt would block the service
                self._contents = contents
                log.info("reloaded the TLS certificate from %s", self._certificate_path)
        except InvalidRequest as error:
            if error.detail != self._last_error:
                log.warning("keeping the previous TLS certificate: %s", error.detail)
            self._last_error = error.detail
        else:
            self._last_error = ""

    def _use_latest(self, connection: ssl.SSLSocket | ssl.SSLObject, name: object, context: object) -> None:
        connection.context = self._latest

    def _read(self) -> list[bytes]:
        """Return the contents of the files, except for a pipe, which can be read only once."""
        paths = [Path(self._certificate_path), Path(self._key_path)]
        try:
            return [path.read_bytes() for path in paths if not path.is_fifo()]
        except OSError as error:
            raise InvalidRequest(
                f"cannot read the TLS file {error.filename}: {error.strerror}; check its path and permissions"
            ) from error

    def _load(self, password: bytes | None = None) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        try:
            context.load_cert_chain(self._certificate_path, self._key_path, password)
        except OSError as error:
            raise InvalidRequest(
                f"cannot load the TLS certificate {self._certificate_path} with the key {self._key_path}: "
                f"{error.strerror}; both must be in PEM format, and belong together"
            ) from error
        return context
