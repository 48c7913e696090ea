"""Two services process one database's schedules while the clock jumps."""

from __future__ import annotations

import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import tessera
from conformance.backends.served import Clock
from tessera.core.runtime import real_runtime
from tests.support.waiting import until

HOUR = 3_600


def test_clock_jumps_give_one_task_per_slot(dsn: str, tmp_path: Path) -> None:
    """A 02:30 slot skipped by daylight saving time runs at 03:00. Clock jumps still give one task per
    slot.
    """
    clock = Clock(tmp_path / "clock")
    real = real_runtime()
    change = datetime(2027, 3, 28, 1, 0, tzinfo=UTC).timestamp()
    clock.push(change - 300 - time.time())
    with ExitStack() as ends:
        runtime = replace(real, now_us=lambda: real.now_us() + clock.ahead_us, scripted=True)
        store = ends.enter_context(tessera.open(dsn, runtime=runtime))
        store.define_queue("q")
        task = {"queue": "q", "kind": "k", "brief": {}}
        store.define_schedule("night", task=task, cron="30 2 * * *", timezone="Europe/Berlin")
        store.define_schedule("often", task=task, cron="*/10 * * * *", overlap="allow")
        served = [sys.executable, "-m", "conformance.backends.served", dsn, str(tmp_path / "clock")]
        for _ in range(2):
            service = ends.enter_context(subprocess.Popen(served, stdout=subprocess.PIPE))
            ends.callback(service.terminate)
            assert service.stdout is not None
            assert service.stdout.readline().startswith(b"http")

        def await_tasks(*slots: str) -> None:
            """Wait until exactly the given slots have tasks."""
            until(lambda: {task.task_id for task in store.tasks("q").tasks} == set(slots))

        clock.push(299)
        first = ("night:2027-03-28T01:00:00Z", "often:2027-03-28T01:00:00Z")
        await_tasks(*first)
        clock.push(HOUR)
        await_tasks(*first, "often:2027-03-28T02:00:00Z")
        clock.push(-HOUR)
        clock.push(HOUR / 6)
        await_tasks(*first, "often:2027-03-28T01:10:00Z", "often:2027-03-28T02:00:00Z")
        clock.push(HOUR * 5 / 6)  # 02:00 again
        clock.push(HOUR / 6)
        await_tasks(
            *first, "often:2027-03-28T01:10:00Z", "often:2027-03-28T02:00:00Z", "often:2027-03-28T02:10:00Z"
        )
        made = Counter(line.task_id for line in store.events() if line.type == "enqueued")
        assert set(made.values()) == {1}
