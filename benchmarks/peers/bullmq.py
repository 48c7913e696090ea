"""BullMQ on Redis with every write synced. Its worker finishes a job and fetches the next in one call."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

from benchmarks import plain
from benchmarks.peers.servers import HOST, JOBS, SECONDS, Measured, measured, server, version

MODULES = Path(sys.prefix, "peers", "node_modules")


def about() -> str:
    """Return the BullMQ and Redis versions and the durability settings."""
    own = json.loads((MODULES / "bullmq" / "package.json").read_text())["version"]
    return f"{own} on Redis {version('redis-server', '-v')}, appendfsync always"


def measure(directory: Path, clients: int) -> Measured:
    """Measure one worker with a concurrency of `clients`."""
    syncs = (
        "--appendonly",
        "yes",
        "--appendfsync",
        "always",
        "--auto-aof-rewrite-percentage",
        0,
        "--save",
        "",
    )
    with server("redis-server", "--bind", HOST, "--port", "PORT", "--dir", directory, *syncs) as port:
        _node(port, "fill", JOBS, plain.BRIEF)
        return measured(lambda: float(_node(port, "work", clients, plain.OUTPUT, SECONDS)))


def _node(*arguments: object) -> str:
    command = ["node", Path(__file__).with_suffix(".cjs"), *map(str, arguments)]
    return subprocess.check_output(command, env={**os.environ, "NODE_PATH": str(MODULES)}, text=True)
