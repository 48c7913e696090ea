"""Compare the start-up time of commands with `python -c "import click"`.

The commands are `--help`, a claim on a file and against a service, and the MCP stdio server up to its tool
list. CPU time matters because agents that use a shell start a new command for every step.
"""

from __future__ import annotations

import json
import os
import resource
import subprocess
import sys
import time
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import tessera
from tessera.testing import serving

ROUNDS = 41
TESSERA = str(Path(sys.executable).parent / "tessera")
COMMANDS = {
    'python -c "import click"': [sys.executable, "-c", "import click"],
    "tessera --help": [TESSERA, "--help"],
    "tessera queues --help": [TESSERA, "queues", "--help"],
    "tessera message --help": [TESSERA, "message", "--help"],
    "tessera claim, a file": [TESSERA, "claim", "q", "--worker", "w", "--idempotency-key", "k"],
    "tessera claim, a service": [TESSERA, "claim", "q", "--worker", "w", "--idempotency-key", "s"],
    "tessera mcp stdio": [TESSERA, "mcp", "stdio", "--short"],
}
MCP_META = {  # this revision needs no handshake
    "io.modelcontextprotocol/protocolVersion": "2026-07-28",
    "io.modelcontextprotocol/clientCapabilities": {},
}
MCP_REQUEST = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/list", "params": {"_meta": MCP_META}})


def run(command: list[str], environ: dict[str, str]) -> None:
    """Run a command. An MCP server's stdin stays open until it has listed its tools."""
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, env=environ, text=True) as process:
        if "mcp" in command:
            print(MCP_REQUEST, file=process.stdin, flush=True)
            assert process.stdout
            assert "inputSchema" in process.stdout.readline()
        process.communicate()
    assert process.returncode == 0, command


def child_cpu_seconds() -> float:
    """Return the total CPU seconds used by child processes so far."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def median_ms(times: list[float]) -> float:
    """Return the median of `times`, converted from seconds to milliseconds."""
    return sorted(times)[len(times) // 2] * 1e3


def main() -> None:
    """Print each command's median time and its median per-round ratio to the baseline."""
    with TemporaryDirectory() as directory, serving(f"{directory}/served.db") as service:
        for path, key in ((f"{directory}/own.db", ""), (f"{directory}/served.db", "TESSERA_KEY")):
            with tessera.open(path) as store:
                store.define_queue("q", heartbeat_seconds=600, lease_seconds=3_600)
                store.enqueue(queue="q", kind="k", brief={"a": 1})
                if key:
                    os.environ[key] = store.issue_key().key
        measure({"tessera claim, a service": service.url}, f"{directory}/own.db")


def measure(stores: dict[str, str], default_store: str) -> None:
    """Time each command against its entry in `stores`, or against `default_store`."""
    measured: dict[str, list[tuple[float, float]]] = {name: [] for name in COMMANDS}
    for _ in range(ROUNDS):
        for name, command in COMMANDS.items():
            environ = {**os.environ, "TESSERA_STORE": stores.get(name, default_store)}
            start = time.perf_counter()
            before = child_cpu_seconds()
            run(command, environ)
            measured[name].append((time.perf_counter() - start, child_cpu_seconds() - before))
    base = [used for _, used in measured['python -c "import click"']]
    for name, times in measured.items():
        took = median_ms([wall for wall, _ in times])
        used = median_ms([cpu for _, cpu in times])
        ratio = median(cpu / baseline for (_, cpu), baseline in zip(times, base, strict=True))
        sys.stdout.write(f"{name:31} {took:6.1f} ms   CPU {used:6.1f} ms   {ratio:5.2f} x\n")


if __name__ == "__main__":
    main()
