"""Measure how long the user of a durable chat waits, from `send` to the start of the step that replies.

In each turn the task receives a message of 100 characters, passes all messages so far to a step, and gets a
reply of 400. Each message wakes the task, which is then replayed. The worker has the default settings and
shares the sender's process and SQLite file.

Each column has its own conversation, whose earlier messages are sent in advance. The conversations then
alternate, so that a change in the machine's speed affects all columns. A time is the median of seven
neighboring turns in all rounds. "Cold" is the first replay, for which the worker has nothing cached.
"""

from __future__ import annotations

import argparse
import secrets
import threading
import time
from collections.abc import Callable
from itertools import product
from queue import SimpleQueue
from statistics import median
from typing import Any

from pydantic import BaseModel

import tessera
from benchmarks.durable import Quiet
from tessera.testing import temporary_store
from tessera.worker import Report

GOAL = 4  # the highest acceptable ratio of the time at turn 300 to that at turn 10
OFFSETS = range(-4, 4)  # of the measured turns; the first is the cold one
IDLE_SECONDS = 0.01  # before each message, so that the worker is at rest
TIMEOUT_SECONDS = 120

app = tessera.App()
starts: list[float] = []


class Message(BaseModel):
    """A message as a Pydantic model."""

    role: str
    content: str


FORMS: dict[str, Callable[..., Any]] = {
    "strings": lambda role, content: content,
    "dicts": dict,
    "models": Message,
}


def reply(messages: list[Any]) -> str:
    """Stand in for the model."""
    starts.append(time.perf_counter())
    return secrets.token_hex(2) + " word" * 79 + "."


async def reply_async(messages: list[Any]) -> str:
    """Stand in for the model's async client."""
    return reply(messages)


@app.task
async def chat(context: tessera.TaskContext, form: str, style: str, messages: list[Any]) -> None:
    """Reply to each message."""
    while True:
        messages.append(FORMS[form](role="user", content=await context.receive(str)))
        if style == "lambda":
            text = await context.step("reply", lambda: reply_async(messages))
        else:
            text = await context.step("reply", reply_async, messages)
        messages.append(FORMS[form](role="assistant", content=text))
        if style == "continue_as_new":
            context.continue_as_new(form, style, messages)


@app.task
def sync_chat(context: tessera.SyncTaskContext, form: str, style: str, messages: list[Any]) -> None:
    """Reply to each message, in a thread."""
    while True:
        messages.append(FORMS[form](role="user", content=context.receive(str)))
        if style == "lambda":
            text = context.step("reply", lambda: reply(messages))
        else:
            text = context.step("reply", reply, messages)
        messages.append(FORMS[form](role="assistant", content=text))


TASKS = {"async": chat, "sync": sync_chat}
CHATS = [f"{task}-{form}-{style}" for task in TASKS for form in FORMS for style in ("argument", "lambda")]
CHATS.append("async-dicts-continue_as_new")


class Suspensions(Quiet):
    """A listener that queues a report whenever the task gives up its lease."""

    def __init__(self) -> None:
        self.reports: SimpleQueue[Report] = SimpleQueue()

    def settled(self, report: Report) -> None:
        """Queue the report."""
        self.reports.put(report)


def measure(name: str, turns: list[int]) -> dict[int, list[float]]:
    """Hold a conversation for each of `turns`, and return the seconds of the turns around that one."""
    task, form, style = name.split("-")
    listener = Suspensions()
    seconds = {turn: list[float]() for turn in turns}
    with temporary_store() as store, app.using(store):
        worker = app.worker(listener=listener)
        handles = {turn: TASKS[task].enqueue(form, style, []) for turn in turns}
        for turn, handle in handles.items():
            for number in range(1, turn + OFFSETS.start):
                handle.send(f"{number:4} " * 20)
            worker.run_once()
            listener.reports.get_nowait()
        thread = threading.Thread(target=worker.run)
        thread.start()
        try:
            for offset, turn in product(OFFSETS, turns):
                time.sleep(IDLE_SECONDS)
                starts.clear()
                sent = time.perf_counter()
                handles[turn].send(f"{turn + offset:4} " * 20)
                listener.reports.get(timeout=TIMEOUT_SECONDS)
                seconds[turn].append(starts[0] - sent)
        finally:
            worker.stop()
            thread.join()
    return seconds


def main() -> None:
    """Run the conversations and print a Markdown table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.conversation", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--chats", nargs="+", choices=CHATS, default=CHATS, help="default: all")
    parser.add_argument("--long", action="store_true", help="continue to turn 1,000")
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    turns = [10, 30, 100, 300] + [1_000] * arguments.long
    print("| Chat |", *(f"Turn {turn:,} |" for turn in turns), "300 to 10 | Turn 300, cold |")
    print("|---|" + "--:|" * (len(turns) + 2))
    for name in arguments.chats:
        rounds = [measure(name, turns) for _ in range(arguments.rounds)]
        times = {turn: median(seconds for each in rounds for seconds in each[turn][1:]) for turn in turns}
        cold = median(each[300][0] for each in rounds)
        cells = (f"{seconds * 1_000:.1f} ms |" for seconds in times.values())
        print(f"| {name} |", *cells, f"{times[300] / times[10]:.1f} | {cold * 1_000:.0f} ms |", flush=True)
    print(f"\nRounds: {arguments.rounds}. The goal for the ratio is at most {GOAL}.")


if __name__ == "__main__":
    main()
