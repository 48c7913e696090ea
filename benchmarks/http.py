"""Compare operations over HTTP with the same operations in process, using wrk as the load generator.

    python -m benchmarks.http [ROUNDS]

Requires `wrk` (Debian: apt install wrk). Ratios compare medians, and the disk's sync rate is printed with
them. wrk and the service share this machine's cores. wrk corrects for coordinated omission, so a single 40 ms
stall in two seconds appears as a p99 of 20 ms.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import tessera
from benchmarks import plain
from benchmarks.queue import TASKS, disk, fill, loop, median
from benchmarks.waiting import crowd, wake_ms
from tessera.api.operations import OPERATIONS
from tessera.server.http import request_parsing, responses

SECONDS = 2
CONNECTIONS = 64
SCRIPT = Path(__file__).with_name("claim_submit.lua")
TICKS = os.sysconf("SC_CLK_TCK")


@dataclass
class RunningService:
    """A running service."""

    url: str
    key: str
    pid: int

    def cpu_seconds(self) -> float:
        """Return the CPU time that the service has used so far."""
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / TICKS


@contextmanager
def served(path: Path, *program: str) -> Iterator[RunningService]:
    """Serve a store with `tessera serve`, or with another `program` that accepts the same arguments."""
    with tessera.open(str(path)) as store:
        key = store.issue_key(scopes=["admin"]).key
    arguments = program or ("-m", "tessera.cli.main")
    command = [sys.executable, *arguments, "serve", "--store", str(path), "--port", "0"]
    with path.with_suffix(".log").open("w") as log:
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)
    try:
        assert process.stdout is not None
        yield RunningService(process.stdout.readline().strip(), key, process.pid)
    finally:
        process.terminate()
        process.communicate()


@dataclass
class LoadResult:
    """The throughput and latency that wrk reported, and the service's CPU usage."""

    rate: float  # requests per second
    cpu_us: float  # service CPU time per request
    p50_ms: float
    p99_ms: float


def wrk(
    service: RunningService, connections: int = CONNECTIONS, seconds: int = SECONDS, nice: int = 0, **env: str
) -> subprocess.Popen[str]:
    """Start wrk against a service and return its process."""
    environment = {**os.environ, "TESSERA_KEY": service.key, "OUTPUT": plain.OUTPUT, **env}
    command = ["nice", "-n", str(nice), "wrk", "-t1", f"-c{connections}", f"-d{seconds}s", "--latency"]
    command += ["-s", str(SCRIPT), service.url]
    return subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True)


def read_results(running: subprocess.Popen[str], cpu: float) -> LoadResult:
    """Wait for wrk to exit and parse its results."""
    out, _ = running.communicate()
    line = next(line for line in out.splitlines() if line.startswith("RESULT "))
    count, micros, p50, _, p99 = map(int, line.split()[1:])
    return LoadResult(count / micros * 1e6, cpu / max(1, count) * 1e6, p50 / 1e3, p99 / 1e3)


def run_load(service: RunningService, **env: str) -> LoadResult:
    """Run wrk to completion and return its results."""
    before = service.cpu_seconds()
    running = wrk(service, **env)
    running.wait()
    return read_results(running, service.cpu_seconds() - before)


def beats_beside_claims(service: RunningService, **env: str) -> tuple[LoadResult, LoadResult]:
    """Return the results of 64 claiming connections and of one concurrent heartbeat connection.

    The claiming client runs at lower priority. Otherwise, on two cores, the heartbeat client would measure
    its own scheduling delay. A warm-up comes first because the first sync flushes the whole prefilled store,
    and wrk would count that stall many times.
    """
    wrk(service, seconds=1, MODE="claims").wait()
    with tessera.open(service_store(service)) as store:
        lease = store.as_key(service.key).claim("q", "holder")
    assert lease is not None
    claims = wrk(service, nice=10, MODE="claims")
    beats = wrk(service, 1, MODE="beat", TASK=lease.task_id, TOKEN=str(lease.fencing_token), **env)
    return read_results(claims, 0), read_results(beats, 0)


def service_store(service: RunningService) -> str:
    """Return the path of the store that a service is serving."""
    arguments = Path(f"/proc/{service.pid}/cmdline").read_text().split("\0")
    return arguments[arguments.index("--store") + 1]


def codec_micros() -> dict[str, float]:
    """Return the microseconds spent decoding one submit request and encoding its response."""
    row = OPERATIONS["submit"]
    body = json.dumps({"task_id": "t" * 34, "fencing_token": 1, "output": json.loads(plain.OUTPUT)}).encode()
    headers = request_parsing.Headers(
        [(b"idempotency-key", b"k" * 36), (b"content-type", b"application/json")]
    )
    receipt = row.response(
        task_id="t" * 34,
        fencing_token=1,
        ok=True,
        sha256="0" * 64,
        idempotency_key="k" * 36,
        submitted_at="2026-11-30T09:00:00.000000Z",
        replayed=False,
        state="done",
    )
    return {
        "decoding": micros(lambda: request_parsing.params_from_body(row, {}, b"", headers, body)),
        "encoding": micros(lambda: responses.from_result(row, receipt)),
    }


def micros(operation: object, times: int = 20_000) -> float:
    """Return the CPU microseconds per call, as the best of five runs."""
    assert callable(operation)
    best = 1e9
    for _ in range(5):
        start = time.process_time()
        for _ in range(times // 5):
            operation()
        best = min(best, (time.process_time() - start) / (times // 5) * 1e6)
    return best


class Table:
    """Named measurements, with one value per round."""

    def __init__(self) -> None:
        self.values: dict[str, list[float]] = defaultdict(list)

    def add(self, name: str, value: float) -> None:
        """Record one measurement."""
        self.values[name].append(value)

    def __getitem__(self, name: str) -> float:
        return median(self.values[name])


def run_round(table: Table, directory: Path) -> None:
    """Run every scenario once, each on a new store."""
    fresh = iter(range(1_000))

    def store() -> Path:
        path = directory / f"{next(fresh)}.db"
        fill(path, TASKS)
        os.sync()  # flush the previous scenario's writes
        return path

    cpu = time.process_time()
    pairs = loop(store(), CONNECTIONS, [])
    table.add("in process, operations/s", 2 * pairs)
    table.add("in process, CPU us per operation", (time.process_time() - cpu) / pairs / 2 * 1e6)
    with served(store()) as service:
        empty = run_load(service, MODE="empty")
        loaded = run_load(service)
        table.add("empty responses, requests/s", empty.rate)
        table.add("empty response, CPU us", empty.cpu_us)
        table.add("claim and submit, operations/s", loaded.rate)
        table.add("claim and submit, CPU us per operation", loaded.cpu_us)
        table.add("claim and submit, p50 ms", loaded.p50_ms)
        table.add("claim and submit, p99 ms", loaded.p99_ms)
    with served(store()) as service:
        table.add("batches of 100, operations/s", run_load(service, SIZE="100").rate * 100)
    with served(store()) as service:
        claims, beats = beats_beside_claims(service)
        table.add("claims during heartbeats, p50 ms", claims.p50_ms)
        table.add("claims during heartbeats, p99 ms", claims.p99_ms)
        table.add("heartbeats during claims, p50 ms", beats.p50_ms)
        table.add("heartbeats during claims, p99 ms", beats.p99_ms)
    with served(store()) as service:
        claims, beats = beats_beside_claims(service, PAUSE_MS="10")
        table.add("heartbeats 10 ms apart, p99 / claim p50", beats.p99_ms / claims.p50_ms)
    with served(directory / "waiting.db") as service:
        waits = asyncio.run(wake_ms(service.url, service.key, 200))
        table.add("long-poll wake-up, p50 ms", waits[100])
        table.add("long-poll wake-up, p95 ms", waits[190])
        table.add("expiries, 200 leases and 1,000 long polls", asyncio.run(crowd(service.url, service.key)))


def main(rounds: int) -> None:
    """Run the rounds, then print the medians and their ratios."""
    if shutil.which("wrk") is None:
        sys.exit("wrk is not installed: apt install wrk")
    table = Table()
    syncs = []
    for _ in range(rounds):
        with tempfile.TemporaryDirectory(prefix="tessera-http-", dir=".") as directory:
            syncs.append(disk(Path(directory)))
            run_round(table, Path(directory))
    write = sys.stdout.write
    write(f"disk: {median(syncs):,.0f} fdatasync/s, {1e3 / median(syncs):.2f} ms each\n\n")
    for name in table.values:
        write(f"  {name:45} {table[name]:10,.2f}\n")
    operation = table["in process, CPU us per operation"]
    empty = table["empty response, CPU us"]
    whole = table["claim and submit, CPU us per operation"]
    write(f"\nCPU per operation {whole:.0f} us: HTTP {empty:.0f}, in-process work and commit {operation:.0f}")
    for name, part in codec_micros().items():
        write(f", {name} {part:.1f}")
    write("\n")
    for label, ratio, goal in (
        (
            "claim and submit / in process",
            table["claim and submit, operations/s"] / table["in process, operations/s"],
            "at least 0.4",
        ),
        ("CPU beyond an empty response / in process", (whole - empty) / operation, "at most 2"),
        (
            "heartbeat p99 / claim p50",
            table["heartbeats during claims, p99 ms"] / table["claims during heartbeats, p50 ms"],
            "at most 0.5",
        ),
        (
            "batches of 100 / single requests",
            table["batches of 100, operations/s"] / table["claim and submit, operations/s"],
            "no goal",
        ),
    ):
        write(f"\n{label:45} {ratio:6.2f}   ({goal})")
    write("\n")


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 7)
