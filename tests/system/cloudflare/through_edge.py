"""A pytest plugin that puts the Worker in `deploy/cloudflare/edge` in front of every test service.

`make edge` runs the service tests with this plugin and lists those that cannot pass behind an edge.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

from tests.service import running

from .workers import ROOT, Worker, Workers

SECRET: Final = "the secret of the tests' edge"
ANONYMOUS_LIMIT: Final = 1_000_000  # limit on requests without a key, which has its own tests
RESET: Final = struct.pack("ii", 1, 0)
# Tests that cannot pass behind an edge, grouped by reason.
NOT_BEHIND_AN_EDGE: Final[dict[str, tuple[str, ...]]] = {
    "the test calls the service directly": (
        "test_the_edge_secret_comes_first", "test_the_edge_comes_first", "test_it_stands_behind_the_edge",
        "test_the_cookie_is_secure_off_loopback",
    ),
    "Cloudflare handles malformed HTTP and parses headers itself": (
        "test_what_is_no_request_is_answered_like_any_other", "test_the_log_has_what_was_no_request",
        "test_what_is_no_request_waits_for_the_answers_before_it", "test_no_http_is_a_problem_too",
        "test_headers_without_end_are_refused", "test_h13_a_length_that_lies_is_refused",
        "test_h12_a_compressed_body_is_not_opened", "test_a_host_is_a_name", "test_two_keys_are_none",
    ),
    "Cloudflare manages client connections, including shutdown, limits and headers": (
        "test_it_stops_in_order", "test_a_request_on_its_way_is_answered_when_the_service_stops",
        "test_sigterm_under_load_leaves_no_request_without_an_answer", "test_a_crowd_is_let_in_at_once",
        "test_a_target_is_as_long_as_the_limit", "test_headers_are_as_long_and_as_many_as_the_limits",
        "test_what_follows_a_body_is_no_header", "test_h13_a_chunked_body_ends_at_the_limit",
        "test_h14_slow_clients_are_dropped_and_disturb_nobody",
    ),
    "only Cloudflare sees a client disconnect during a response, so the lease expires": (
        "test_who_hung_up_at_the_last_moment_gives_back",
    ),
    "miniflare detects only connection resets, whereas Cloudflare detects every disconnect": (
        "test_who_hangs_up_while_waiting_claims_nothing",
        "test_who_hangs_up_is_missed_also_behind_another_request",
    ),
    "the edge terminates TLS": ("test_a_client_that_trusts", "test_silent_clients_do_not_hold_up_the_end"),
    "the edge supplies the client's address": ("test_wrong_keys_are_throttled_by_their_beginning",),
    "any Host header is accepted behind an edge": ("test_h16_pages_of_elsewhere_stay_outside",),
    "the test compares latencies, and the simulated edge adds its own": (
        "test_heartbeats_and_submits_do_not_wait_behind_claims",
    ),
}  # fmt: skip
serving_directly = running.serving


class BehindEdge(running.Running):
    """A running service that is accessed through its edge's port."""

    def raw(self, data: bytes = b"", timeout: float = 30) -> socket.socket:
        """Open a raw connection that is reset on close, because miniflare detects no other disconnect."""
        connection = super().raw(data, timeout)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
        return connection


@contextmanager
def serving(
    directory: Path, *options: str, port: int = 0, program: Sequence[str] = running.SERVE, **env: str
) -> Iterator[running.Running]:
    """Start a service, and an edge in front of it on `port`."""
    secret = env.setdefault("TESSERA_EDGE_SECRET", SECRET)
    with serving_directly(directory, *options, program=program, **env) as service:
        values = {"ORIGIN": f"http://127.0.0.1:{service.port}", "EDGE_SECRET": secret}
        directory = ROOT / "deploy" / "cloudflare" / "edge"
        with Workers(Worker(directory, values, port=port, limits={"STRANGERS": ANONYMOUS_LIMIT})) as workers:
            yield BehindEdge(**{**vars(service), "port": int(workers.urls[0].rpartition(":")[2])})


running.serving = serving


def pytest_configure(config: pytest.Config) -> None:
    """Ignore the warnings about sockets that expected failures leave open."""
    left_open = "ignore:Exception ignored in. <socket:pytest.PytestUnraisableExceptionWarning"
    config.addinivalue_line("filterwarnings", left_open)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the tests in `NOT_BEHIND_AN_EDGE` as expected failures."""
    reasons = {name: reason for reason, names in NOT_BEHIND_AN_EDGE.items() for name in names}
    for item in items:
        if reason := reasons.get(getattr(item, "originalname", item.name)):
            item.add_marker(pytest.mark.xfail(reason=reason, strict=False))
