"""A reader that pages through the event log with `after=` sees every event, however many nodes write."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from itertools import pairwise
from pathlib import Path

import tessera
from tessera.library import Tessera
from tessera.queue.models import Event

NODES, EVENTS = (8, 110_000) if os.environ.get("TESSERA_LONG") == "1" else (4, 2_000)
TIMEOUT_SECONDS = 900


def read_next_page(store: Tessera, read: list[Event], limit: int) -> bool:
    """Append the next page of events to `read`. Return True if the page was not empty."""
    page = store.events(after=read[-1].seq if read else 0, limit=limit)
    read += page
    return bool(page)


def test_n03_postgres_a_follower_misses_nothing(dsn: str) -> None:
    """N03: while several processes write, readers with small and large pages get every event once.

    Events arrive in order, and their timestamps never decrease.
    """
    with tessera.open(dsn) as store, tessera.open(dsn) as other:
        store.define_queue("log", lease_seconds=3_600, heartbeat_seconds=600)
        command = [sys.executable, "-m", "tests.system.chaos.writer", dsn]
        writers = [
            subprocess.Popen([*command, f"node-{n}", str(EVENTS // NODES)], cwd=Path(__file__).parents[3])
            for n in range(NODES)
        ]
        followed: list[list[Event]] = [[], []]
        end = time.monotonic() + TIMEOUT_SECONDS
        try:
            while any(writer.poll() is None for writer in writers):
                assert time.monotonic() < end
                found = [read_next_page(store, followed[0], 7), read_next_page(other, followed[1], 10_000)]
                if not any(found):
                    time.sleep(0.001)
            assert [writer.returncode for writer in writers] == [0] * NODES
        finally:
            for writer in writers:
                writer.kill()
                writer.wait()
        all_events: list[Event] = []
        for read in (*followed, all_events):
            while read_next_page(store, read, 10_000):
                pass

    assert len(all_events) > EVENTS
    assert followed[0] == all_events
    assert followed[1] == all_events
    assert all(earlier.seq < later.seq and earlier.at <= later.at for earlier, later in pairwise(all_events))
