"""Measure what delegating to an agent in another terminal costs, with the real programs and a scripted model.

    python -m benchmarks.live_teammates [--hcom PATH] [--idle SECONDS] [--patience SECONDS] [LEAD:WORKER ...]

Uses the test suite's programs (`make agent-programs`), set up by `tessera team`, and
Codex on its default model's settings. The lead hands out one task, then three, then single ones. Each needs
one command. The pair then idles. Finally, the processes in the worker's terminal are killed while it has a
task. Requests for titles are not counted.

`--hcom` names the executable of hcom (`pip install hcom==0.7.31`), which then connects two Claude Code.
"""

from __future__ import annotations

import argparse
import os
import statistics
import time
from contextlib import suppress
from typing import NamedTuple

import psutil

from benchmarks.teammate_pairs import Exchange, HcomPair, Pair, QueuePair, TesseraPair
from tests.system.agents.scripts import Say
from tests.system.agents.waiting import until

START_SECONDS = 8  # for the agents to connect, as while their user types
REST_SECONDS = 4  # without a request, after which a job has ended
LATER_JOBS = 4  # with one task each


class Job(NamedTuple):
    """The model requests for one of the user's prompts."""

    of_worker: list[Exchange]
    of_lead: list[Exchange]

    def counts(self) -> str:
        """Return the numbers of requests, as worker + lead."""
        return f"{len(self.of_worker)} + {len(self.of_lead)}"


def run_job(pair: Pair, tasks: int) -> Job:
    """Have the lead hand out tasks, and wait until it has the results and both agents rest."""
    exchanges = pair.model.exchanges
    first = len(exchanges)
    pair.hand_out(tasks)
    pair.lead_terminal.wait(pair.has_results, "the results")
    until(lambda: time.monotonic() - exchanges[-1].at > REST_SECONDS, "the agents to rest")
    own = exchanges[first:]
    return Job([each for each in own if not each.is_of_lead], [each for each in own if each.is_of_lead])


def delay(pair: Pair, sender: list[Exchange], recipient: list[Exchange]) -> float:
    """Return the seconds from the sender's hand-over to the recipient's next request."""
    sent_at = next(each.at for each in sender if pair.is_hand_over(each.step))
    return next(each.at for each in recipient if each.at > sent_at) - sent_at


def spread(seconds: list[float]) -> str:
    """Describe some delays."""
    return f"{statistics.median(seconds):.2f} s ({min(seconds):.2f} to {max(seconds):.2f})"


def cpu_seconds(pair: Pair) -> dict[psutil.Process, float]:
    """Return the CPU time that each of the processes between the agents has used."""
    used = {}
    for process in pair.own_processes():
        with suppress(psutil.Error):
            used[process] = sum(process.cpu_times()[:2])
    return used


def cpu_share(pair: Pair, seconds: int) -> float:
    """Wait, and return the share of a core that was used. hcom's processes come and go, so it samples."""
    before = cpu_seconds(pair)
    after = dict(before)
    started_at = time.monotonic()
    for _ in range(seconds):
        time.sleep(1)
        after |= cpu_seconds(pair)
    return (sum(after.values()) - sum(before.values())) / (time.monotonic() - started_at)


def news_of_kill(pair: Pair, patience: float) -> str:
    """Kill the worker while it has a task, and describe how soon the lead's model gets a request."""
    exchanges = pair.model.exchanges
    first = len(exchanges)

    def of_lead(after: float = 0) -> list[Exchange]:
        return [each for each in exchanges[first:] if each.is_of_lead and each.at > after]

    pair.hangs = True
    pair.hand_out(1)
    until(pair.is_hanging.is_set, "the worker to start")
    until(lambda: isinstance(of_lead()[-1].step, Say), "the lead's turn to end")
    time.sleep(REST_SECONDS)
    killed_at = time.monotonic()
    pair.worker_terminal.kill()
    with suppress(AssertionError):
        return f"{until(lambda: of_lead(killed_at), 'the news', patience)[0].at - killed_at:.1f} s"
    return f"not within {patience:g} s"


def measure(pair: Pair, name: str, idle_seconds: int, patience: float) -> None:
    """Print all measurements of one pair, and close it."""

    def show(subject: str, value: str, goal: str) -> None:
        print(f"  {subject:44}{value:26}(goal: {goal})", flush=True)

    with pair:
        print(f"{name}, {pair.lead} leads {pair.worker}:")
        pair.start()
        time.sleep(START_SECONDS)
        singles = [run_job(pair, 1)]
        show("requests for a first task, worker + lead", singles[0].counts(), "3 + 3")
        show("requests for three tasks", run_job(pair, 3).counts(), "7 + 3")
        singles += [run_job(pair, 1) for _ in range(LATER_JOBS)]
        to_worker = [delay(pair, job.of_lead, job.of_worker) for job in singles]
        to_lead = [delay(pair, job.of_worker, job.of_lead) for job in singles]
        show("median delay to the worker", spread(to_worker), "under 0.5 s")
        show("median delay to the lead", spread(to_lead), "under 0.5 s")
        print(f"  load average: {os.getloadavg()[0]:.1f}")
        show("CPU while idle", f"{cpu_share(pair, idle_seconds):.2%} of a core", "under 1%")
        show("the lead hears of a killed worker", news_of_kill(pair, patience), "15 s")


def main() -> None:
    """Measure each pair of programs."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("pairs", nargs="*", default=["claude:codex", "codex:claude"], metavar="LEAD:WORKER")
    parser.add_argument("--queue", action="store_true", help="set up with `mcp install --queue`, not `team`")
    parser.add_argument("--hcom", metavar="PATH")
    parser.add_argument("--idle", type=int, default=60, metavar="SECONDS")
    parser.add_argument("--patience", type=float, default=60, metavar="SECONDS")
    options = parser.parse_args()
    for programs in options.pairs:
        pair = (QueuePair if options.queue else TesseraPair)(*programs.split(":"))
        measure(pair, "Tessera", options.idle, options.patience)
    if options.hcom:
        measure(HcomPair("claude", "claude", options.hcom), "hcom", options.idle, options.patience)


if __name__ == "__main__":
    main()
