"""What commands cost beside `python -c "import click"`, in turns, in one run: `tessera --help`, a claim on a
file and against a service, and the bridge for agents until it has said who it is and which tools it has.
Processor time counts: agents that use a shell start a command with every step.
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
ASKED = "".join(
    json.dumps({"jsonrpc": "2.0", "id": number, "method": method, "params": params}) + "\n"
    for number, (method, params) in enumerate(
        [("initialize", {"protocolVersion": "2025-11-25"}), ("tools/list", {})]
    )
).encode()


def spent() -> float:
    """The processor time of all commands so far, in seconds."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def middle(times: list[float]) -> float:
    """Their median, in milliseconds."""
    return sorted(times)[len(times) // 2] * 1e3


def main() -> None:
    """Measure in turns; print the medians of each, and of its ratios within a round."""
    with TemporaryDirectory() as folder, serving(f"{folder}/served.db") as service:
        for path, key in ((f"{folder}/own.db", ""), (f"{folder}/served.db", "TESSERA_KEY")):
            with tessera.open(path) as store:
                store.define_queue("q", heartbeat_seconds=600, lease_seconds=3_600)
                store.enqueue(queue="q", kind="k", brief={"a": 1})
                if key:
                    os.environ[key] = store.issue_key().key
        measure({"tessera claim, a service": service.url}, f"{folder}/own.db")


def measure(stores: dict[str, str], other: str) -> None:
    """Run each command on its store, or on the other one."""
    measured: dict[str, list[tuple[float, float]]] = {name: [] for name in COMMANDS}
    for _ in range(ROUNDS):
        for name, command in COMMANDS.items():
            environ = {**os.environ, "TESSERA_STORE": stores.get(name, other)}
            start, before = time.perf_counter(), spent()
            subprocess.run(command, input=ASKED, stdout=subprocess.DEVNULL, check=True, env=environ)
            measured[name].append((time.perf_counter() - start, spent() - before))
    base = [used for _, used in measured['python -c "import click"']]
    for name, times in measured.items():
        took, used = middle([one for one, _ in times]), middle([one for _, one in times])
        ratio = median(one / beside for (_, one), beside in zip(times, base, strict=True))
        sys.stdout.write(f"{name:31} {took:6.1f} ms   processor {used:6.1f} ms   {ratio:5.2f} x\n")


if __name__ == "__main__":
    main()
