"""Where the API key is read from, and that it never leaks."""

from __future__ import annotations

import logging
import traceback

import pytest

import tessera
from tessera.client.http_messages import Key
from tessera.core.errors import InvalidRequest, Unauthorized, Unavailable

SECRET = "s3cret-of-this-test-and-no-other"


def test_key_never_leaks(service, unreachable_url, caplog) -> None:
    """The key appears in no `repr`, debug log or traceback."""
    caplog.set_level(logging.DEBUG)
    with tessera.Client(service.url, SECRET) as client, pytest.raises(Unauthorized) as raised:
        client.counts()
    with (
        tessera.Client(unreachable_url, SECRET, retries=0) as offline,
        pytest.raises(Unavailable) as unavailable,
    ):
        offline.counts()

    texts = [
        repr(client),
        repr(offline),
        repr(client.door.wire),
        repr(vars(client.door.wire)),
        repr(client.door.wire.request("counts", b"{}")),
        str(raised.value),
        caplog.text,
        *("".join(traceback.format_exception(info.value)) for info in (raised, unavailable)),
    ]
    assert service.url in texts[0]
    assert [text for text in texts if SECRET[:8] in text] == []
    assert repr(Key(SECRET)) == "Key(...)"


def test_key_defaults_to_the_environment(service, key, monkeypatch) -> None:
    """A client and `tessera.open` fall back to the key in TESSERA_KEY."""
    monkeypatch.setenv("TESSERA_KEY", key + "\n")

    with tessera.Client(service.url) as client, tessera.open(service.url) as opened:
        assert client.counts()
        assert opened.counts()
        assert isinstance(opened, tessera.Client)


def test_local_store_ignores_the_environment_key(path, monkeypatch) -> None:
    """TESSERA_KEY applies only to services. A file has all permissions unless a key is passed."""
    monkeypatch.setenv("TESSERA_KEY", SECRET)

    with tessera.open(str(path)) as owner:
        assert owner.keys()
    with tessera.open(str(path), key=SECRET) as stranger, pytest.raises(Unauthorized):
        stranger.counts()


@pytest.mark.parametrize(
    "url",
    [
        "http://key:secret@host", "http://host/?key=secret", "http://host/#secret", "http://", "ftp://host",
        "https:///path", "",
    ],
)  # fmt: skip
def test_invalid_url_is_rejected_without_being_echoed(url) -> None:
    """A URL with credentials, a query or no host is rejected without being echoed."""
    with pytest.raises(InvalidRequest) as raised:
        tessera.Client(url)
    assert "secret" not in raised.value.detail


@pytest.mark.parametrize("secret", ["", "a b", "x\nHost: evil", "schlüssel", "x" * 513])
def test_malformed_key_is_rejected(secret) -> None:
    """A key that is not visible ASCII is rejected without being echoed."""
    with pytest.raises(InvalidRequest) as raised:
        tessera.Client("http://host", secret)
    assert "evil" not in raised.value.detail
