"""What reverse proxies and CDNs do to responses."""

import hashlib
from email.utils import formatdate

import pytest

import tessera
from tessera.errors import InvalidRequest, RateLimited, TesseraError, Unavailable
from tests.client.conftest import reply

SHA256 = hashlib.sha256(b"text").hexdigest()


@pytest.fixture
def behind(fake_server, world):
    with tessera.Client(fake_server.url, "key", runtime=world.runtime()) as client:
        yield lambda *responses: fake_server.responses.extend(responses) or client


@pytest.mark.parametrize("headers", [{"etag": f'W/"{SHA256}"'}, {"x-sha256": SHA256}])
def test_a_weakened_or_removed_etag(behind, fake_server, headers):
    with pytest.raises(Unavailable, match="corrupt"):
        behind(reply(200, b"next", **headers)).get_blob(SHA256)
    fake_server.responses.clear()
    assert behind(reply(200, b"text", **headers)).get_blob(SHA256) == b"text"


@pytest.mark.parametrize("is_date", [False, True])
def test_retry_after(behind, world, is_date):
    header = formatdate(world.runtime().now_us() // 10**6 + 90, usegmt=True) if is_date else "90 "
    with pytest.raises(RateLimited) as raised:
        behind(reply(429, **{"retry-after": header})).counts()
    assert raised.value.retry_after == 90


def test_a_request_that_timed_out_on_its_way_is_repeated(behind):
    assert behind(reply(408), reply(201, b'{"task_id": "t"}')).enqueue(queue="q", kind="k", brief={}) == "t"


@pytest.mark.parametrize(
    ("response", "error", "text"),
    [
        (reply(413), InvalidRequest, "client_max_body_size"),
        (reply(302, location="https://login.invalid/a?token=b"), TesseraError, "'https://login.invalid/a'"),
    ],
)
def test_errors_say_what_to_change(behind, response, error, text):
    with pytest.raises(error, match=text):
        behind(response).counts()
