"""Serving over TLS."""

from __future__ import annotations

import signal
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest
import trustme

import tessera
from tessera.core.errors import InvalidRequest, Unavailable
from tests.server.running import FOREVER_SECONDS, HOST, RunningService, serving, with_limits
from tests.support.waiting import until

pytestmark = pytest.mark.costly


@pytest.fixture
def authority() -> trustme.CA:
    """Create a certificate authority."""
    return trustme.CA()


@pytest.fixture
def secure(authority: trustme.CA, tmp_path: Path) -> Iterator[RunningService]:
    """Run a service with a certificate."""
    made = authority.issue_cert(HOST)
    certificate = tmp_path / "certificate.pem"
    key = tmp_path / "key.pem"
    made.cert_chain_pems[0].write_to_path(certificate)
    made.private_key_pem.write_to_path(key)
    program = with_limits(STOP_SECONDS_MAX=FOREVER_SECONDS, IDLE_SECONDS_MAX=FOREVER_SECONDS)
    with serving(tmp_path, "--tls-cert", str(certificate), "--tls-key", str(key), program=program) as running:
        yield running


def test_a_client_must_trust_the_certificate_authority(
    secure: RunningService, authority: trustme.CA, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client that trusts the authority can connect. Any other gets an error with advice."""
    url = f"https://{HOST}:{secure.port}"
    with tessera.open(url, key=secure.admin) as stranger, pytest.raises(Unavailable, match="SSL_CERT_FILE"):
        stranger.health()
    authority.cert_pem.write_to_path(tmp_path / "autorité.pem")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", "autorité.pem")
    with tessera.open(url, key=secure.admin) as store:
        monkeypatch.chdir("/")
        store.define_queue("q")
        assert [queue.name for queue in store.queues()] == ["q"]


def test_idle_connections_do_not_delay_shutdown(secure: RunningService, authority: trustme.CA) -> None:
    """An idle TLS connection does not delay shutdown."""
    trusts = ssl.create_default_context()
    authority.configure_trust(trusts)
    with (
        socket.create_connection((HOST, secure.port)) as plain,
        trusts.wrap_socket(plain, server_hostname=HOST) as silent,
    ):
        silent.sendall(b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n")
        assert silent.recv(4096).startswith(b"HTTP/1.1 200")
        secure.process.send_signal(signal.SIGTERM)
        assert secure.process.wait(120) == 0


def handshake(service: RunningService, authority: trustme.CA) -> None:
    trusts = ssl.create_default_context()
    authority.configure_trust(trusts)
    with service.raw() as plain:
        trusts.wrap_socket(plain, server_hostname=HOST).close()


def test_a_renewed_certificate_is_used_once_it_is_complete(secure, authority, tmp_path) -> None:
    new_authority = trustme.CA()
    renewed = new_authority.issue_cert(HOST, key_type=trustme.KeyType.RSA)

    renewed.cert_chain_pems[0].write_to_path(tmp_path / "certificate.pem")
    secure.process.send_signal(signal.SIGHUP)
    until(lambda: "keeping the previous TLS certificate" in secure.log.read_text())
    handshake(secure, authority)

    renewed.private_key_pem.write_to_path(tmp_path / "key.pem")
    until(lambda: "reloaded the TLS certificate" in secure.log.read_text())
    handshake(secure, new_authority)


@pytest.mark.parametrize("name", ["missing.pem", "text.pem"])
def test_an_unusable_file_is_named_before_the_store_is_created(tmp_path, name) -> None:
    (tmp_path / "text.pem").write_text("not a certificate")
    files = str(tmp_path / "text.pem"), str(tmp_path / name)

    with pytest.raises(InvalidRequest, match=name):
        tessera.serve(started=print, tls=files, store=str(tmp_path / "store.db"), port=0)

    assert not (tmp_path / "store.db").exists()
