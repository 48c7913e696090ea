"""A sheet of prompts is queued in the evening, and comes back with its answers in the morning."""

import csv
import os
import signal
import time
from collections import Counter
from pathlib import Path

import pytest

from tests.cli.scripts import script
from tests.support import long_runs
from tests.wake.conftest import until

# It reaches its limit at two rows, hangs once at a third, and is still thinking about a fourth at the sleep.
CLAUDE = """
read -r words
first() { test "$words" = "Qu\u00e9 es $1?" && mkdir "seen-$1" 2>/dev/null; }
if first 20 || first 60; then echo "You've hit your usage limit. Try again in 2 seconds."; exit 1; fi
if first 40; then echo Thinking >&2; sleep 600; fi
if first 80; then until test -e morning; do sleep 0.1; done; fi
echo "$words" >> paid
printf '=%s\\nRespuesta' "$words"
"""


@pytest.mark.parametrize("rows", long_runs.costly_after(1, [100, 2_000]))
def test_a_sheet_of_prompts_survives_a_night(cli, store, rows) -> None:
    store.define_queue("q", miss_limit=10, backoff_base_seconds=5)
    sheet = [
        ["n\u00famero", "prompt", "expected"],
        *([str(n), f"Qu\u00e9 es {n}?", "a;b"] for n in range(rows)),
    ]
    with open("prompts.csv", "w", encoding="utf-8-sig", newline="") as file:
        csv.writer(file, delimiter=";").writerows(sheet)
    cli("enqueue", "q", "--file", "prompts.csv", "--column", "prompt")
    options = ("--parallel", "4", "--timeout", "20", "--drain", "--wait", "--quiet")

    with cli.process("work", "q", *options, "--", script("claude", CLAUDE)) as worker:
        until(Path("seen-80").exists, "the row during which the laptop sleeps")
        os.kill(worker.pid, signal.SIGSTOP)
        time.sleep(13)  # longer than the leases
        os.kill(worker.pid, signal.SIGCONT)
        Path("morning").touch()
        _, stderr = worker.communicate(timeout=600)
    cli("results", "q", "--sheet", "prompts.csv", "--output", "answers.csv")

    assert (worker.returncode, stderr.count("pausing until")) == (0, 2), stderr
    with open("answers.csv", encoding="utf-8-sig", newline="") as file:
        _, *answers = csv.reader(file, delimiter=";")
    assert [row[:6] for row in answers] == [[*row, f"'={row[1]}\nRespuesta", "", "done"] for row in sheet[1:]]
    paid = Counter(Path("paid").read_text().splitlines())
    repeated = [cli("logs", row[6]).stdout for row in answers if paid[row[1]] > 1]
    assert paid == Counter(row[1] for row in sheet[1:]), "\n".join([stderr, *repeated])
    assert sum(task.failures for task in store.tasks("q", limit=100).tasks) == 1
