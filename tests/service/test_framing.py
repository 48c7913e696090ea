"""The built-in server and h11 agree on where each request starts and ends, wherever the packets end.

A disagreement between two parsers is what lets a request be smuggled past a proxy. `TESSERA_LONG=1` runs more
seeds, and `python -m tests.service.test_framing SECONDS` fuzzes from a random seed.
"""

import asyncio
import re
import sys
import time
from contextlib import suppress
from itertools import count, pairwise
from random import Random

import h11
import pytest

from tessera.service.http.exchange import ClientDisconnected
from tessera.service.servers.connection import FEED_BYTES, PIPELINED_MAX
from tests.service.peer import Peer
from tests.support import long_runs

pytestmark = pytest.mark.costly


SEEDS = 100_000 if long_runs.LONG else 1_000
INNER = b"POST /smuggled HTTP/1.1\r\nhost: h\r\ncontent-length: 0\r\n\r\n"
HEADERS = [
    b"x: y", b"empty:", b"X-Content-Length: 7", b"te: trailers", b"connection: keep-alive", b"upgrade: h2c",
    b"Connection: Upgrade", b"expect: 100-continue", b"connection: upgrade\r\nupgrade: websocket",
    b"proxy-connection: upgrade", b"x: \xff\tz", b"content-length-x: 3", b"transfer-encodin: chunked",
]  # fmt: skip
AMBIGUOUS_LINES = [
    b"content-length: 0", b"content-length: 3", b"content-length: +3", b"content-length: 3, 3",
    b"content-length : 3", b"content-length: 0x3", b"content-length:", b" content-length: 3", b"host: other",
    b"transfer-encoding: chunked", b"transfer-encoding: identity", b"transfer-encoding: chunked, identity",
    b"transfer-encoding: gzip, chunked", b"transfer-encoding:\r\n chunked", b"transfer-encoding: \x0bchunked",
    b"transfer-encoding:", b"x: y\ncontent-length: 3", b"x: y\rtransfer-encoding: chunked", b"0", b"",
    b"connection: close", b"content-length: 18446744073709551619",
]  # fmt: skip


def valid_request(random, is_last):
    version = random.choice([b"1.1", b"1.1", b"1.0"]) if is_last else b"1.1"
    method = random.choice([b"POST", b"POST", b"POST", b"GET", b"HEAD", b"PUT", b"DELETE", b"OPTIONS"])
    target = random.choice([b"/", b"/fast", b"/fast", b"/a%2Fb?c=d"])
    headers = [b"Host: h", *random.sample(HEADERS, random.randrange(4))]
    if is_last and random.random() < 0.2:
        headers.append(b"Connection: close")
    contents = [INNER, b"\r\n", b"0\r\n\r\n", random.randbytes(random.randint(1, 40)), b"x" * FEED_BYTES]
    parts = random.choices(contents, [10, 10, 10, 10, 1], k=random.randrange(4))
    body = b"".join(parts)
    if version == b"1.1" and random.random() < 0.5:
        headers.append(random.choice([b"transfer-encoding: chunked", b"Transfer-Encoding:\tChunked "]))
        body = chunked(random, parts)
    elif body or random.random() < 0.5:
        headers.append(random.choice([b"content-length: %d", b"CONTENT-LENGTH:00%d "]) % len(body))
    random.shuffle(headers)
    return b"\r\n".join([b"%b %b HTTP/%b" % (method, target, version), *headers, b"", body])


def chunked(random, parts):
    formats = [b"%x", b"00%X", b"%x;name", b'%x;a="b;c"']
    chunks = [random.choice(formats) % len(part) + b"\r\n%b\r\n" % part for part in parts]
    trailers = [header + b"\r\n" for header in random.sample(HEADERS, random.randrange(2))]
    return b"".join([*chunks, b"0\r\n", *trailers, b"\r\n"])


def damaged(random, data):
    """Insert a misleading line, or insert, replace or remove bytes."""
    if random.random() < 0.5:
        lines = data.split(b"\r\n")
        lines.insert(random.randrange(len(lines)), random.choice(AMBIGUOUS_LINES))
        return b"\r\n".join(lines)
    start = random.randrange(len(data))
    new = random.choice([b"", b"\r", b"\n", b"\r\n", b" ", b"\t", b"0", b",", b":", random.randbytes(1)])
    return data[:start] + new + data[start + random.randrange(3) :]


def packets(random, data):
    cuts = random.sample(range(len(data)), min(len(data), random.choice([1, 2, 5, 30, 200])))
    return [data[start:end] for start, end in pairwise([0, *sorted(cuts), len(data)])]


def with_plain_request_line(data):
    """Remove the empty lines and repeated spaces that RFC 9112 (2.2, 3) tolerates, but h11 does not."""
    line, newline, rest = data.lstrip(b"\r\n").partition(b"\n")
    return re.sub(b" +", b" ", line) + newline + rest


def read_by_h11(data):
    """Return the method and body of each complete request, up to the first error."""
    requests = []
    with suppress(h11.RemoteProtocolError):
        while data := with_plain_request_line(data):
            parser = h11.Connection(h11.SERVER, max_incomplete_event_size=len(data))
            parser.receive_data(data)
            events = [parser.next_event()]
            while isinstance(events[-1], h11.Request | h11.Data):
                events.append(parser.next_event())
            if not isinstance(events[-1], h11.EndOfMessage):
                break
            requests.append((events[0].method.decode(), b"".join(event.data for event in events[1:-1])))
            data, _ = parser.trailing_data
    return requests


class Recorder(Peer):
    """Records the requests that arrive completely, on the ordinary path or the fast one."""

    def __init__(self):
        super().__init__()
        self.requests = []

    async def handle(self, request):
        body = b""
        with suppress(ClientDisconnected):
            while piece := await request.exchange.read():
                body += piece
            self.respond(request.method, body, request.exchange)

    def fast_handler(self, target, headers, exchange):
        return FastRecorder(self, exchange) if target == b"/fast" else None

    def respond(self, method, body, exchange):
        self.requests.append((method, body))
        exchange.reply(200, [], b"")


class FastRecorder:
    def __init__(self, peer, exchange):
        self.peer = peer
        self.exchange = exchange

    def accept_body(self, body):
        self.body = body
        return len(body) % 3 != 2

    def start(self):
        if len(self.body) % 3:
            self.peer.server.loop.call_soon(self.peer.respond, "POST", self.body, self.exchange)
        else:  # as for a heartbeat
            self.peer.respond("POST", self.body, self.exchange)


async def read_by_server(random, pieces):
    peer = Recorder()
    for piece in pieces:
        if not peer.closed:
            peer.connection.data_received(piece)
        for _ in range(random.randrange(3)):
            await asyncio.sleep(0)
    output = b""
    while more := await peer.send():
        output += more
    peer.close()
    assert output.count(b"HTTP/1.1 200") == len(peer.requests)
    return peer.requests


async def compare_valid(seed):
    random = Random(seed)
    [number] = random.choices([1, 2, 4, PIPELINED_MAX + 3], [10, 10, 10, 1])
    data = b"".join(valid_request(random, index == number - 1) for index in range(number))
    expected = read_by_h11(data)

    assert len(expected) == number
    assert await read_by_server(random, packets(random, data)) == expected, f"seed {seed}: {data!r}"


async def compare_damaged(seed):
    """The server may stop earlier than h11, but must serve nothing that h11 rejects or reads differently."""
    random = Random(seed)
    data = valid_request(random, False) + valid_request(random, False)
    for _ in range(random.randint(1, 3)):
        data = damaged(random, data)
    data += INNER
    served = await read_by_server(random, packets(random, data))

    assert served == read_by_h11(data)[: len(served)], f"seed {seed}: {data!r}"
    assert served == await read_by_server(random, [data]), f"seed {seed} depends on its packets: {data!r}"


def test_valid_requests_are_framed_as_by_h11():
    with asyncio.Runner() as runner:
        for seed in range(SEEDS):
            runner.run(compare_valid(seed))


def test_no_damaged_request_is_framed_differently():
    with asyncio.Runner() as runner:
        for seed in range(SEEDS):
            runner.run(compare_damaged(seed))


async def fuzz(seconds):
    first = Random().getrandbits(48)
    end = time.monotonic() + seconds
    for seed in count(first):
        await compare_valid(seed)
        await compare_damaged(seed)
        if time.monotonic() > end:
            sys.stdout.write(f"{seed - first + 1:,} seeds from {first} agree\n")
            return


if __name__ == "__main__":
    asyncio.run(fuzz(float(sys.argv[1])))
