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

from tests.server import running

from .workers import ROOT, Worker, Workers

SECRET: Final = "the secret of the tests' edge"
ANONYMOUS_LIMIT: Final = 1_000_000  # limit on requests without a key, which has its own tests
RESET: Final = struct.pack("ii", 1, 0)
# Tests that cannot pass behind an edge, grouped by reason.
NOT_BEHIND_AN_EDGE: Final[dict[str, tuple[str, ...]]] = {
    "the test calls the service directly": (
        "test_the_edge_secret_is_checked_first", "test_metrics_require_the_edge_secret",
        "test_the_document_requires_the_edge_secret", "test_cookies_are_secure_behind_an_edge_proxy",
    ),
    "Cloudflare handles malformed HTTP and parses headers itself": (
        "test_a_malformed_request_gets_a_problem_document", "test_malformed_requests_are_logged",
        "test_a_malformed_pipelined_request_is_rejected_last", "test_non_http_input_gets_a_problem_document",
        "test_endless_headers_are_rejected", "test_h13_an_invalid_content_length_is_rejected",
        "test_h12_a_compressed_body_is_rejected_unread", "test_any_host_name_is_accepted",
        "test_two_authorization_headers_are_rejected",
    ),
    "Cloudflare manages client connections, including shutdown, limits and headers": (
        "test_sigterm_shuts_down_gracefully", "test_an_in_flight_request_completes_during_shutdown",
        "test_sigterm_under_load_drops_no_request", "test_simultaneous_connections_are_accepted_in_batches",
        "test_the_target_length_limit_is_exact", "test_header_size_and_count_limits_are_exact",
        "test_trailers_cannot_override_headers", "test_h13_a_chunked_body_ends_at_the_limit",
        "test_h14_slow_clients_are_dropped_without_affecting_others",
    ),
    "only Cloudflare sees a client disconnect during a response, so the lease expires": (
        "test_a_disconnect_right_after_a_claim_releases_the_lease",
    ),
    "miniflare detects only connection resets, whereas Cloudflare detects every disconnect": (
        "test_a_disconnected_waiter_claims_nothing",
        "test_a_disconnect_is_detected_behind_a_pipelined_request",
    ),
    "the edge terminates TLS": (
        "test_a_client_must_trust_the_certificate_authority", "test_idle_connections_do_not_delay_shutdown",
    ),
    "the edge supplies the client's address": ("test_invalid_keys_are_throttled_by_prefix",),
    "any Host header is accepted behind an edge": ("test_h16_foreign_origins_and_hosts_are_rejected",),
    "the test compares latencies, and the simulated edge adds its own": (
        "test_heartbeats_and_submits_do_not_wait_behind_claims",
    ),
}  # fmt: skip
serving_directly = running.serving


class BehindEdge(running.RunningService):
    """A running service that is accessed through its edge's port."""

    def raw(self, data: bytes = b"", timeout: float = 30) -> socket.socket:
        """Open a raw connection that is reset on close, because miniflare detects no other disconnect."""
        connection = super().raw(data, timeout)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
        return connection


@contextmanager
def serving(
    directory: Path, *options: str, port: int = 0, program: Sequence[str] = running.SERVE, **env: str
) -> Iterator[running.RunningService]:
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
