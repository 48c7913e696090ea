"""Measure how the CPU time of a durable conversation grows with its length.

In each turn the task waits for a person's message, and passes all messages so far to an empty step.
Every wait replays the task, so the cost per turn grows with the history unless `continue_as_new` empties it.
Times include the SQLite store and the answers, exclude startup, and are medians of interleaved rounds.
"""

from __future__ import annotations

import argparse
import time
from statistics import median

import tessera
from benchmarks.durable import Quiet
from tessera.testing import temporary_store
from tessera.worker import Report

TEXT = "x" * 100
GOAL = 15  # the highest acceptable ratio of the CPU time of 1,000 turns to that of 100
Messages = list[dict[str, str]]

app = tessera.App()


async def reply(messages: Messages) -> str:
    """Stand in for the model."""
    return TEXT


@app.task
async def chat(context: tessera.TaskContext, messages: Messages, turns: int, period: int) -> int:
    """Converse for `turns` turns, and start a new history every `period` turns."""
    for _ in range(period):
        messages.append({"role": "user", "content": await context.approval("Your message?", str)})
        messages.append({"role": "assistant", "content": await context.step("reply", reply, messages)})
        if len(messages) == 2 * turns:
            return len(messages)
    return context.continue_as_new(messages, turns, period)


class Person(Quiet):
    """A listener that answers each question as soon as the task waits."""

    def settled(self, report: Report) -> None:
        """Answer the open question, if there is one."""
        for question in app.store.questions(report.lease.task_id, open=True).questions:
            app.store.answer(question.question_id, TEXT)


def measure(turns: int, period: int) -> float:
    """Return the CPU seconds of one conversation."""
    with temporary_store() as store, app.using(store):
        worker, handle = app.worker(parallel=1, listener=Person()), chat.enqueue([], turns, period)
        start = time.process_time()
        worker.run(drain=True)
        seconds = time.process_time() - start
        assert handle.result(timeout=0) == 2 * turns
    return seconds


def main() -> None:
    """Run the conversations and print a Markdown table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.conversation", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--period", type=int, default=5, help="turns per history (default: %(default)s)")
    arguments = parser.parse_args()
    if min(arguments.rounds, arguments.period) < 1:
        parser.error("--rounds and --period must be at least 1")
    measure(10, arguments.period)  # warm up imports and caches
    print("| `continue_as_new` | Turns | CPU seconds | Ratio |\n|---|--:|--:|--:|")
    for name, turns, period in (
        (f"every {arguments.period} turns", 1_000, arguments.period),
        ("never", 200, 200),
    ):
        rounds = [(measure(turns // 10, period), measure(turns, period)) for _ in range(arguments.rounds)]
        short, long = map(median, zip(*rounds, strict=True))
        print(f"| {name} | {turns // 10} and {turns:,} | {short:.2f} and {long:.2f} | {long / short:.1f} |")
    print(f"\nRounds: {arguments.rounds}. The goal for the first ratio is at most {GOAL}.")


if __name__ == "__main__":
    main()
