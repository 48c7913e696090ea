"""The life of a connection: framing, flow control and timeouts, on a simulated clock."""

from __future__ import annotations

import asyncio

import pytest

from tessera.core.limits import HEAD_BYTES_MAX, HEADERS_MAX, WRITE_SECONDS_MAX
from tessera.server.http.request import Exchange
from tessera.server.server import HEAD_SECONDS_MAX, IDLE_SECONDS_MAX
from tests.server.peer import Peer, echo, in_loop

GET = b"GET / HTTP/1.1\r\nhost: h\r\n\r\n"
POST = b"POST / HTTP/1.1\r\nhost: h\r\n"
OK = b"HTTP/1.1 200 OK\r\n"
OFFER = b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABk\r\n"
OFFERS = {
    "h2c": OFFER,
    "websocket": b"upgrade: websocket\r\nconnection: keep-alive, upgrade\r\n",
    "several": b"connection: upgrade\r\nUPGRADE: a/1, b\r\nupgrade: c\r\n",
    "empty": b"connection: upgrade\r\nupgrade:\r\n",
    "for a proxy": b"proxy-connection: upgrade\r\nupgrade: h2c\r\n",
    "incomplete": b"upgrade: h2c\r\n",
}
# The rest of a request whose body looks like another request.
BODIES = {
    "length": b"content-length: %d\r\n\r\n%b" % (len(GET), GET),
    "chunks": b"transfer-encoding: chunked\r\n\r\n%x\r\n%b\r\n0\r\n\r\n" % (len(GET), GET),
    "trailers": b"transfer-encoding: chunked\r\n\r\n%x\r\n%b\r\n0\r\n%b\r\n" % (len(GET), GET, OFFER),
}


def echoed(body: bytes = b"", *, is_last: bool = False) -> bytes:
    close = b"connection: close\r\n" if is_last else b""
    return OK + b"content-length: %d\r\n%b\r\n%b" % (len(body), close, body)


def streaming(length: int | None, value: bytes = b"v") -> Peer:
    async def handler(exchange: Exchange) -> None:
        exchange.start(200, [(b"x", value)], length)
        for piece in (b"ab", b"", b"c"):
            await exchange.write(piece)
        await exchange.end()

    return Peer(handler)


@pytest.mark.parametrize(
    ("data", "seconds"), [(b"", HEAD_SECONDS_MAX), (POST, HEAD_SECONDS_MAX), (GET, IDLE_SECONDS_MAX)]
)
@in_loop
async def test_a_silent_connection_is_closed(data: bytes, seconds: int) -> None:
    peer = Peer()
    await peer.send(data)

    assert not await peer.is_closed_after(seconds - 1)
    assert await peer.is_closed_after(2)


@pytest.mark.parametrize("before", [b"", GET])
@in_loop
async def test_a_head_that_keeps_arriving_times_out(before: bytes) -> None:
    peer = Peer()
    await peer.send(before)
    await peer.send(POST + b"x: ")
    for _ in range(HEAD_SECONDS_MAX - 1):
        assert not await peer.is_closed_after(1)
        await peer.send(b"y")

    assert await peer.is_closed_after(2)
    assert peer.output.startswith(b"HTTP/1.1 503 ")


@in_loop
async def test_the_body_of_a_refused_request_is_discarded_for_a_limited_time() -> None:
    async def refuse(exchange: Exchange) -> None:
        exchange.reply(401, [], b"")

    peer = Peer(refuse)
    assert (await peer.send(POST + b"content-length: 99\r\n\r\n")).startswith(b"HTTP/1.1 401 ")
    for _ in range(HEAD_SECONDS_MAX - 1):
        await peer.send(b"y")
        assert not await peer.is_closed_after(1)

    assert await peer.is_closed_after(2)


@in_loop
async def test_a_running_request_ends_only_if_the_client_stops_reading() -> None:
    peer = Peer(lambda exchange: exchange.wait_for_disconnect())
    await peer.send(GET)
    assert not await peer.is_closed_after(10 * IDLE_SECONDS_MAX)

    peer.connection.pause_writing()
    assert await peer.is_closed_after(WRITE_SECONDS_MAX + 1)


@in_loop
async def test_a_client_that_expects_100_is_asked_for_the_body() -> None:
    peer = Peer()
    head = POST + b"Expect: 100-Continue\r\ncontent-length: 2\r\n\r\n"

    assert await peer.send(head) == b"HTTP/1.1 100 Continue\r\n\r\n"
    assert await peer.send(b"ab") == echoed(b"ab")


@pytest.mark.parametrize("head", [b"GET / HTTP/1.0\r\n", POST + b"connection: close\r\n"])
@in_loop
async def test_nothing_is_served_after_the_last_request(head: bytes) -> None:
    peer = Peer()

    assert await peer.send(head + b"\r\n" + GET) == echoed(is_last=True)
    assert peer.closed


@pytest.mark.parametrize("before", [b"", GET])
@pytest.mark.parametrize("offer", [b"", OFFER], ids=["plain", "upgrade"])
@in_loop
async def test_reading_pauses_until_the_handler_takes_the_body(before: bytes, offer: bytes) -> None:
    ready = asyncio.Event()
    body = bytes(1 << 20)

    async def handler(exchange: Exchange) -> None:
        await ready.wait()
        await echo(exchange)

    peer = Peer(handler)
    await peer.send(before + POST + offer + b"content-length: %d\r\n\r\n%b" % (len(body), body))
    assert peer.paused

    ready.set()
    assert (await peer.send()).endswith(body)
    assert not peer.paused


@in_loop
async def test_a_body_that_becomes_malformed_is_rejected() -> None:
    peer = Peer()
    await peer.send(POST + b"transfer-encoding: chunked\r\n\r\n1\r\na\r\n")

    assert (await peer.send(b"nothing\r\n")).startswith(b"HTTP/1.1 400 ")


@pytest.mark.costly
@pytest.mark.parametrize("offer", OFFERS.values(), ids=OFFERS)
@pytest.mark.parametrize("body", BODIES.values(), ids=BODIES)
@in_loop
async def test_an_upgrade_offer_is_ignored_wherever_the_packets_end(offer: bytes, body: bytes) -> None:
    request = POST + offer + body
    data = request + request + GET
    divisions = [[data[:cut], data[cut:]] for cut in range(len(data))]
    divisions.append([bytes([byte]) for byte in data])

    for packets in divisions:
        peer = Peer()
        output = [await peer.send(packet) for packet in packets]

        assert b"".join(output) == 2 * echoed(GET) + echoed()
        assert not peer.closed


@in_loop
async def test_an_upgrade_offer_can_expect_100() -> None:
    peer = Peer()
    head = POST + OFFER + b"expect: 100-continue\r\ncontent-length: 2\r\n\r\n"

    assert await peer.send(head) == b"HTTP/1.1 100 Continue\r\n\r\n"
    assert await peer.send(b"ab") == echoed(b"ab")


@pytest.mark.parametrize("head", [b"POST / HTTP/1.0\r\n", POST + b"connection: close\r\n"])
@in_loop
async def test_the_last_request_can_offer_an_upgrade(head: bytes) -> None:
    peer = Peer()

    assert await peer.send(head + OFFER + BODIES["length"] + GET) == echoed(GET, is_last=True)
    assert peer.closed


@pytest.mark.parametrize(
    "data",
    [
        pytest.param(b"CONNECT h:80 HTTP/1.1\r\nhost: h\r\n" + BODIES["length"], id="CONNECT"),
        pytest.param(b"CONNECT h:80 HTTP/1.1\r\nhost: h\r\n" + OFFER + b"\r\n", id="CONNECT with an offer"),
        pytest.param(POST + OFFER + b"transfer-encoding: gzip\r\n\r\n", id="an unknown length"),
        pytest.param(POST + OFFER + b"transfer-encoding: chunked\r\n\r\n", id="a chunk without length"),
        pytest.param(POST + OFFER + b"content-length: 1\r\n" + BODIES["chunks"], id="length and chunks"),
        pytest.param(POST + OFFER + b"upgrade: a\r\n" * HEADERS_MAX + b"\r\n", id="too many offers"),
        pytest.param(POST + OFFER + b"upgrade: %b\r\n\r\n" % (b"a" * HEAD_BYTES_MAX), id="a long offer"),
    ],
)
@in_loop
async def test_nothing_is_served_after_an_invalid_upgrade_request(data: bytes) -> None:
    peer = Peer()

    assert (await peer.send(data + GET)).startswith(b"HTTP/1.1 4")
    assert peer.closed


@in_loop
async def test_the_headers_of_an_upgrade_offer_count_once() -> None:
    padding = b"x: %b\r\n" % (b"a" * 1_000) * (HEAD_BYTES_MAX // 1_010)

    assert await Peer().send(POST + OFFER + padding + BODIES["length"]) == echoed(GET)


@in_loop
async def test_a_stream_waits_for_the_client() -> None:
    peer = streaming(None)
    peer.connection.data_received(GET)
    peer.connection.pause_writing()
    assert await peer.send() == b""

    peer.connection.resume_writing()
    assert (await peer.send()).endswith(b"\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\n\r\n")


@pytest.mark.parametrize(
    ("method", "length", "body", "closed"),
    [
        (b"GET", 3, b"abc", False),
        (b"HEAD", 3, b"", False),
        (b"GET", 4, b"abc", True),
    ],
)
@in_loop
async def test_a_stream_keeps_to_its_length(method: bytes, length: int, body: bytes, closed: bool) -> None:
    peer = streaming(length)

    assert (await peer.send(GET.replace(b"GET", method))).endswith(b": %d\r\n\r\n%b" % (length, body))
    assert peer.closed == closed


@in_loop
async def test_a_stored_value_cannot_add_a_header() -> None:
    assert (await streaming(3, b"v\r\ny: w").send(GET)).startswith(b"HTTP/1.1 500 ")


class SlowReader(Peer):
    """A client that falls behind with every write."""

    def write(self, data: bytes) -> None:
        super().write(data)
        if data:
            self.connection.pause_writing()


@pytest.mark.parametrize("is_streamed", [False, True])
@in_loop
async def test_a_download_continues_while_the_client_reads(is_streamed: bool) -> None:
    body = bytes(range(251)) * 16_000
    bytes_per_second = 4_000

    async def handler(exchange: Exchange) -> None:
        if is_streamed:
            exchange.start(200, [], len(body))
            await exchange.write(body)
            await exchange.end()
        else:
            exchange.reply(200, [(b"content-length", b"%d" % len(body))], body)

    peer = SlowReader(handler)
    expected = 2 * echoed(body)
    received = [await peer.send(GET + GET)]
    while sum(map(len, received)) < len(expected):
        assert not await peer.is_closed_after(len(received[-1]) / bytes_per_second)
        peer.connection.resume_writing()
        received.append(await peer.send())

    assert b"".join(received) == expected
    peer.close()
