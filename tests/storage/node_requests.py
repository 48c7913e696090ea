"""Send a request to a node."""

from __future__ import annotations

from typing import Any

from tests.server.running import Reply, RunningService
from tests.system.chaos.nodes import Node


def send_request(node: Node, key: str, path: str, body: Any = None) -> Reply:
    """Send a request to a node and return its response."""
    port = int(node.url.rpartition(":")[2])
    running = RunningService(port, node.log, node.log, node.process, key)
    return running.call("GET" if body is None else "POST", path, body)
