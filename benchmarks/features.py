"""Measure commands and calls in stores of increasing size, beside the same work with plain SQLite.

python -m benchmarks.features [--only WORD] [ITEMS ...]

Each store has a sheet of ITEMS rows, of which nine in ten are answered, and a mailbox of ITEMS messages. The
figures are CPU time, which includes the server's for HTTP and MCP. `--only` selects rows by a word of their
name.
"""

from __future__ import annotations

import argparse
import csv
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import chdir
from pathlib import Path
from statistics import median

import psutil

import tessera
from benchmarks import messages as mail_benchmark
from benchmarks.startup import TESSERA, child_cpu_seconds
from tessera import messages
from tessera.testing import serving

QUEUE = "tickets"
ADD_SHEET = f"enqueue {QUEUE} --file sheet.csv --column text"
PLAIN_SHEET = """
import csv, json, sqlite3
with sqlite3.connect("plain.db") as db, open("sheet.csv", newline="") as file:
    db.execute("create table tasks (id integer primary key, state text, brief text)")
    db.execute("create index by_state on tasks (state, id)")
    rows = (("ready", json.dumps(row)) for row in csv.DictReader(file))
    db.executemany("insert into tasks (state, brief) values (?, ?)", rows)
"""
SHORT_COMMANDS = (
    "status", "counts", "failures", "costs", f"tasks list {QUEUE} --limit 20", "logs {task}",
    "mail ls h.b --limit 20", "mail ls h.b --count", "mail log --limit 20",
)  # fmt: skip
LONG_COMMANDS = (
    f"results {QUEUE} --output results.csv", f"results {QUEUE} --sheet sheet.csv --output answers.csv",
    "doctor", "mail sent h.a --limit 20", "export --output export.jsonl",
    "--store imported.db import export.jsonl",
)  # fmt: skip
WORDS = "refund invoice delivery parcel account password late broken missing twice please thanks".split()  # noqa: SIM905
CALLS = 50

Row = tuple[str, Callable[[], float]]


def run(*words: str) -> float:
    """Run a program, and return its CPU time in milliseconds."""
    before = child_cpu_seconds()
    subprocess.run(words, capture_output=True, check=True)
    return (child_cpu_seconds() - before) * 1e3


def command(line: str, rounds: int = 1) -> float:
    """Return the median CPU time of a `tessera` command."""
    return median(run(TESSERA, *line.split()) for _ in range(rounds))


def calls(call: Callable[[], object], server: int | None = None) -> float:
    """Return the mean CPU time of a call, in this process or in the process `server`."""
    clock = time.process_time if server is None else lambda: sum(psutil.Process(server).cpu_times()[:2])
    call()
    before = clock()
    for _ in range(CALLS):
        call()
    return (clock() - before) * 1e3 / CALLS


def write_sheet(rows: int) -> None:
    """Write a sheet whose column `text` has the prompts."""
    rng = random.Random(rows)
    with Path("sheet.csv").open("w", newline="") as file:
        writer = csv.writer(file)
        writer.writerow(["ticket", "customer", "text"])
        for row in range(rows):
            writer.writerow([row, f"customer {row % 977}", f"Ticket {row}: {' '.join(rng.sample(WORDS, 8))}"])


def answer(store: tessera.Tessera, tasks: int) -> str:
    """Finish tasks, and return the id of the last one."""
    for _ in range(tasks // 100):
        leases = store.claim_batch(QUEUE, "w", 100)
        submits = [
            {
                "task_id": lease.task_id,
                "fencing_token": lease.fencing_token,
                "idempotency_key": lease.task_id,
                "output": {"text": f"The answer to {lease.task_id}."},
            }
            for lease in leases
        ]
        store.submit_batch(submits)
    return leases[-1].task_id


def fill_mailbox(count: int) -> None:
    """Give `h.a` a ledger of sent messages, and `h.b` an inbox."""
    with messages.open("catalog") as mail:
        mail.add_agent("h.a")
        mail.add_agent("h.b")
        mail_benchmark.fill(mail, "h.a", count)
        inbox = Path("catalog", mail.find("h.b").place, "resources", "inbox")
    content = next(inbox.iterdir()).read_bytes()
    for number in range(count - 1):
        (inbox / f"{1_500_000_000_000 + number}-aaaaaa.md").write_bytes(content)


def operations(store: tessera.Tessera, task: str) -> dict[str, Callable[[], object]]:
    """Return the calls to measure, by name."""

    def work() -> None:
        first = store.enqueue(queue=QUEUE, kind="k", brief={}, priority=1)
        store.enqueue(queue=QUEUE, kind="k", brief={}, needs=[first])
        lease = store.claim(QUEUE, "w")
        store.submit(lease.task_id, lease.fencing_token, {}, lease.task_id)

    return {
        "2 enqueues, claim, submit": work,
        "results": lambda: store.results(task),
        "queue_results, 100": lambda: store.queue_results(QUEUE),
        "health": store.health,
        "failures": store.failures,
        "costs": store.costs,
        "team_jobs": store.team_jobs,
    }


def mcp_rows() -> Iterator[Row]:
    """Yield tool calls to `tessera mcp stdio`."""
    pipe = subprocess.PIPE
    with subprocess.Popen([TESSERA, "mcp", "stdio"], stdin=pipe, stdout=pipe, text=True) as server:

        def request(method: str, **params: object) -> None:
            message = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
            print(json.dumps(message), file=server.stdin, flush=True)
            response = json.loads(server.stdout.readline())
            assert not response.get("result", {"isError": True}).get("isError"), response

        request(
            "initialize",
            protocolVersion="2025-11-25",
            capabilities={},
            clientInfo={"name": "b", "version": "1"},
        )
        arguments = {"queue": QUEUE, "worker": "m"}
        yield (
            "MCP claim",
            lambda: calls(lambda: request("tools/call", name="claim", arguments=arguments), server.pid),
        )
        yield (
            "MCP queues",
            lambda: calls(lambda: request("tools/call", name="queues", arguments={}), server.pid),
        )


def rows(items: int, only: str) -> Iterator[Row]:
    """Fill a store in the current directory, and yield each measurement once it can run."""
    write_sheet(items)
    yield "python -c pass", lambda: median(run(sys.executable, "-c", "pass") for _ in range(9))
    yield "sheet, plain inserts", lambda: run(sys.executable, "-c", PLAIN_SHEET)
    added = command(ADD_SHEET)
    yield "sheet, added", lambda: added
    yield "sheet, added again", lambda: command(ADD_SHEET)
    with tessera.open("tessera.db") as store:
        task = answer(store, items * 9 // 10)
        key = store.issue_key(scopes=["admin"]).key
    for line in (*SHORT_COMMANDS, *LONG_COMMANDS):
        if line.startswith("mail") and only in line and not Path("catalog").exists():
            fill_mailbox(items)
        rounds = 5 if line in SHORT_COMMANDS else 1
        yield line, lambda line=line, rounds=rounds: command(line.format(task=task), rounds)
    with tessera.open("tessera.db") as store:
        for name, call in operations(store, task).items():
            yield f"Python {name}", lambda call=call: calls(call)
    with serving("tessera.db") as service, tessera.open(service.url, key=key) as store:
        for name, call in operations(store, task).items():
            yield f"HTTP {name}", lambda call=call: calls(call, service.process.pid)
    yield from mcp_rows()


def main() -> None:
    """Print a table with one column for each size."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--only", default="")
    parser.add_argument("sizes", nargs="*", type=int, default=[1_000, 100_000])
    arguments = parser.parse_args()
    table: dict[str, list[float]] = {}
    for items in arguments.sizes:
        with tempfile.TemporaryDirectory() as directory, chdir(directory):
            os.environ.update(TESSERA_STORE=f"{directory}/tessera.db", TESSERA_CATALOG=f"{directory}/catalog")
            for name, measure in rows(items, arguments.only):
                if arguments.only in name or name == "python -c pass":
                    table.setdefault(name, []).append(measure())
    for over, under in (("status", "python -c pass"), ("sheet, added", "sheet, plain inserts")):
        if over in table:
            table[f"{over} / {under}"] = [a / b for a, b in zip(table[over], table[under], strict=True)]
    sys.stdout.write(f"{'CPU ms':56}{''.join(f'{items:11,}' for items in arguments.sizes)}\n")
    for name, figures in table.items():
        sys.stdout.write(f"{name:56}{''.join(f'{figure:11,.2f}' for figure in figures)}\n")


if __name__ == "__main__":
    main()
