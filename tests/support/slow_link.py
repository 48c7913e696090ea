"""A loopback proxy whose connections share a limited bandwidth in each direction."""

import socket
import socketserver
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from urllib.parse import urlsplit

PACKETS_PER_SECOND = 100
PACKET_BYTES_MIN = 1_460


@contextmanager
def slow_link(url: str, bytes_per_second: int) -> Iterator[str]:
    """Yield a URL that leads to `url`. Like a tunnel, the proxy buffers what it cannot pass on yet."""
    packet_bytes = max(PACKET_BYTES_MIN, bytes_per_second // PACKETS_PER_SECOND)
    busy_until = {"up": 0.0, "down": 0.0}
    lock = threading.Lock()
    to_servers = {}  # by the connection to the client

    def disconnect(*connections):
        for connection in connections:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def relay(source, target, direction):
        with suppress(OSError):
            while packet := source.recv(packet_bytes):
                with lock:
                    now = time.monotonic()
                    arrival = max(now, busy_until[direction]) + len(packet) / bytes_per_second
                    busy_until[direction] = arrival
                time.sleep(arrival - now)
                target.sendall(packet)
        disconnect(target)

    # asyncio's server would leak a connection that it accepts while it is closing.
    class Proxy(socketserver.ThreadingTCPServer):
        request_queue_size = 100

        def process_request(self, to_client, address):
            to_servers[to_client] = socket.create_connection(("127.0.0.1", urlsplit(url).port))
            super().process_request(to_client, address)

        def finish_request(self, to_client, address):
            with to_servers[to_client] as to_server, ThreadPoolExecutor(1) as replies:
                replies.submit(relay, to_server, to_client, "down")
                relay(to_client, to_server, "up")

    with Proxy(("127.0.0.1", 0), None) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.01]).start()
        try:
            yield f"http://127.0.0.1:{proxy.server_address[1]}"
        finally:
            proxy.shutdown()
            disconnect(*to_servers, *to_servers.values())
