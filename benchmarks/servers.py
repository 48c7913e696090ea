"""Compare the cost per request of `tessera serve` with that of the application for mounting.

    python -m benchmarks.servers [ROUNDS]        # the server's CPU time; median of alternating runs
    python -m benchmarks.servers instructions    # the server's user-space instructions; needs valgrind

The load is claim + submit pairs, then heartbeats, over keep-alive connections. Instruction counts leave out
the kernel, but are stable on a busy machine. Linux only.
"""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median
from urllib.parse import urlsplit

import tessera
from benchmarks import plain
from benchmarks.queue import fill

SERVE = "from tessera.cli.main import main; main()"
UVICORN = """
import socket, sys, tessera, uvicorn
listener = socket.create_server(("127.0.0.1", 0))
print(f"http://127.0.0.1:{listener.getsockname()[1]}", flush=True)
service = tessera.asgi_app(sys.argv[sys.argv.index("--store") + 1])
uvicorn.Server(uvicorn.Config(service, access_log=False)).run([listener])
"""
PROGRAMS = {"serve": SERVE, "mounted": UVICORN}
LOADS = ("claim + submit", "heartbeat")
CONNECTIONS = 16


async def run_client(url: str, key: str, load: str, requests: int) -> None:
    """Send about `requests` requests on one connection."""
    address = urlsplit(url)
    reader, writer = await asyncio.open_connection(address.hostname, address.port)

    async def post(operation: str, fields: dict[str, object], extra: str = "") -> bytes:
        body = json.dumps(fields)
        writer.write(
            f"POST /v1/tasks/{operation} HTTP/1.1\r\nHost: {address.netloc}\r\nAccept: */*\r\n"
            f"Accept-Encoding: gzip, deflate\r\nUser-Agent: benchmark\r\nAuthorization: Bearer {key}\r\n"
            f"Content-Type: application/json\r\n{extra}Content-Length: {len(body)}\r\n\r\n{body}".encode()
        )
        head = await reader.readuntil(b"\r\n\r\n")
        assert head.startswith((b"HTTP/1.1 200", b"HTTP/1.1 201")), head
        return await reader.readexactly(int(head.split(b"content-length: ")[1].split()[0]))

    async def claim() -> dict[str, object]:
        lease = json.loads(await post("claim", {"queue": "q", "worker": "w"}))
        return {"task_id": lease["task_id"], "fencing_token": lease["fencing_token"]}

    if load == "heartbeat":
        lease = await claim()
        for _ in range(requests - 1):
            await post("heartbeat", lease)
    else:
        output = json.loads(plain.OUTPUT)
        for _ in range(requests // 2):
            lease = await claim()
            await post("submit", {**lease, "output": output}, f"Idempotency-Key: {lease['task_id']}\r\n")
    writer.close()


async def run_load(url: str, key: str, load: str, requests: int) -> None:
    """Spread `requests` requests over all connections."""
    await asyncio.gather(*(run_client(url, key, load, requests // CONNECTIONS) for _ in range(CONNECTIONS)))


def cpu_us(pid: int) -> float:
    """Return the CPU microseconds that all threads of a process have used."""
    threads = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1_000


def instructions(pid: int, directory: Path) -> float:
    """Return the instructions that callgrind has counted in a process since the first call."""
    for option in ("--instr=on", "--dump"):
        subprocess.run(["callgrind_control", option, str(pid)], check=True, capture_output=True)
    dumps = (dump.read_text() for dump in directory.glob("callgrind.*"))
    return sum(int(total) for dump in dumps for total in re.findall(r"^totals: (\d+)", dump, re.MULTILINE))


def measure(program: str, directory: Path, count_instructions: bool) -> dict[str, float]:
    """Serve a new store and return the cost per request of each load."""
    requests = 1_600 if count_instructions else 12_800
    path = directory / "store.db"
    fill(path, requests)
    with tessera.open(str(path)) as store:
        key = store.issue_key(scopes=["admin"]).key
    command = [sys.executable, "-c", program, "serve", "--store", str(path), "--port", "0"]
    if count_instructions:
        output = f"--callgrind-out-file={directory}/callgrind"
        command = ["valgrind", "--tool=callgrind", "--instr-atstart=no", output, *command]
    costs = {}
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as server:

        def used() -> float:
            return instructions(server.pid, directory) if count_instructions else cpu_us(server.pid)

        try:
            assert server.stdout is not None
            url = server.stdout.readline().strip()
            asyncio.run(run_load(url, key, LOADS[0], requests // 5))  # warm up
            for load in LOADS:
                before = used()
                asyncio.run(run_load(url, key, load, requests))
                costs[load] = (used() - before) / requests
        finally:
            server.kill()
    return costs


def main(argument: str = "7") -> None:
    """Alternate runs of the two servers, and print the medians."""
    count_instructions = argument == "instructions"
    runs: dict[str, list[dict[str, float]]] = {name: [] for name in PROGRAMS}
    for _ in range(1 if count_instructions else int(argument)):
        for name, program in PROGRAMS.items():
            with tempfile.TemporaryDirectory(prefix="tessera-servers-", dir=".") as directory:
                runs[name].append(measure(program, Path(directory), count_instructions))
    unit = "instructions" if count_instructions else "us of CPU"
    for load in LOADS:
        served, mounted = (median(run[load] for run in runs[name]) for name in PROGRAMS)
        sys.stdout.write(
            f"{load:15} {served:9,.0f} {unit} per request, {mounted:9,.0f} mounted: "
            f"{1 - served / mounted:.0%} less\n"
        )


if __name__ == "__main__":
    main(*sys.argv[1:])
