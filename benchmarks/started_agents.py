"""Measure what it takes for a lead to start an agent, with the real programs and a scripted model.

    python -m benchmarks.started_agents [ROUNDS]

Uses the test suite's programs (`make agent-programs`), default settings with a sandbox, and Codex on its
default model's settings. The worker runs one command and ends with `DONE`, as its prompt asks. Each round has
a new home and repository, so a cold start includes the supervisor's and the program's first run.
"""

from __future__ import annotations

import os
import statistics
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress

import psutil

from tessera.core.names import TEAM_QUEUE
from tests.system.agents import tool_calls
from tests.system.agents.leads import TASK, Team
from tests.system.agents.parallel_changes import FEATURES, GOAL, Features
from tests.system.agents.scripts import Say, Steps
from tests.system.agents.waiting import until

IDLE_SECONDS = 20  # less than the time after which an idle supervisor exits
MIB = 1 << 20


def review(team: Team, worker: str, text: str) -> float:
    """Have the lead get a review. Return the seconds from its call to the worker's first request."""
    requested_at = []

    def work() -> Steps:
        requested_at.append(time.monotonic())
        yield tool_calls.shell(worker, "git diff")
        yield Say("The rate is wrong.\nDONE")

    team.work = work
    number = len(team.wakes()) + 1
    team.called_at = 0
    team.delegate(worker, text)
    assert "The rate is wrong." in team.wake(number)
    until(lambda: not team.store.sent_tasks().tasks, "the result to count as read")
    return requested_at[0] - team.called_at


def count_requests(lead: str, worker: str) -> None:
    """Print the model requests for one review."""
    with Team() as team:
        team.start(lead)
        review(team, worker, "Review my changes")
        counts = [len(team.requests(of_lead=of_lead)) for of_lead in (False, True)]
        titles = [request for request in team.model.requests if not request.tools]
        own = sum(TASK in "".join(request.prompts) for request in titles)
        print(f"{lead} leads {worker}:")
        print(f"  answered after 2 commands in 1 terminal: `tessera team`, `{lead}`   (goal: 2 and 1)")
        print(f"  model requests, worker + lead: {counts[0]} + {counts[1]}   (goal: 2 + 3)")
        print(f"  further requests for titles:   {own} + {len(titles) - own}")


def count_requests_for_changes(lead: str, author: str) -> None:
    """Print the model requests for three reviewed changes. Each author runs one command, and reports."""
    with Features(author) as team:
        team.start(lead)
        team.terminal.enter(GOAL)
        assert team.wake().count("It has landed") == len(FEATURES)
        until(lambda: not team.store.sent_tasks().tasks, "the results to count as read")
        authors, reviewers = (len(team.of_role(role)) / len(FEATURES) for role in ("author", "reviewer"))
        print(f"{lead} has {author} write {len(FEATURES)} changes, and codex review them:")
        print(f"  model requests per change, author + reviewer: {authors:g} + {reviewers:g}")
        print(f"  the lead, in total: {len(team.of_role('lead'))} requests, {len(team.wakes())} wake")


def bare_seconds(team: Team) -> float:
    """Return the seconds from the start of `codex exec` to its first request."""
    requested_at = []

    def work() -> Steps:
        requested_at.append(time.monotonic())
        yield Say("Done.")

    team.work = work
    started_at = time.monotonic()
    team.home.run("codex", "exec", TASK)
    return requested_at[0] - started_at


def time_starts(rounds: int) -> None:
    """Print the median times until Codex's first request, and their ratios to the round's bare run."""
    rows = []
    for _ in range(rounds):
        with Team() as team:
            bare_seconds(team)  # sets up its home
            bare = bare_seconds(team)
            team.start("claude")
            rows.append((bare, review(team, "codex", "Review it"), review(team, "codex", "Review it again")))
    print("until Codex's first request:")
    for index, name in enumerate(("codex exec", "delegate, cold", "delegate, warm")):
        seconds = statistics.median(row[index] for row in rows)
        ratio = statistics.median(row[index] / row[0] for row in rows)
        print(f"  {name:15} {seconds:5.2f} s  {ratio:4.1f} x")


def processes_of_task(team: Team) -> dict[str, psutil.Process]:
    """Return the processes on which the running task depends."""
    supervisor = team.supervisor()
    assert supervisor is not None
    (worker,) = (each for each in supervisor.children() if each.cmdline()[-1:] == ["work"])
    program = next(each for each in worker.children(recursive=True) if each.name() == "codex")
    return {"agent program": program, "worker": worker, "supervisor": supervisor}


def seconds_until(condition: Callable[[], object], started_at: float) -> float:
    """Wait for a condition, and return the seconds since `started_at`."""
    until(condition, "the task to continue")
    return time.monotonic() - started_at


def time_recovery(victim: str) -> None:
    """Kill a process during a model request, and print how soon the task is queued and running again."""
    is_over = threading.Event()

    def work() -> Steps:
        is_over.wait(600)
        yield Say("DONE")

    with Team() as team:
        team.callback(is_over.set)
        team.work = work
        team.start("claude")
        team.delegate("codex")
        until(lambda: team.requests(of_lead=False), "the first request")
        (task,) = team.store.tasks(TEAM_QUEUE).tasks

        def is_queued() -> bool:
            current = team.store.task(task.task_id)
            return current.state == "ready" or current.attempts > task.attempts

        processes_of_task(team)[victim].kill()
        killed_at = time.monotonic()
        queued = seconds_until(is_queued, killed_at)
        running = seconds_until(lambda: team.requests(of_lead=False)[1:], killed_at)
        print(f"  {victim:15} queued after {queued:4.1f} s, next request after {running:4.1f} s")


def own_processes(team: Team) -> list[psutil.Process]:
    """Return the MCP server, the wake service, the supervisor and its descendants."""
    supervisor = team.supervisor()
    found = {supervisor, *supervisor.children(recursive=True)} if supervisor else set()
    for process in team.home.processes():
        with suppress(psutil.Error):
            if os.path.samefile(process.exe(), sys.executable):
                found.add(process)
    return list(found)


def print_idle_cost(team: Team, name: str) -> None:
    """Print the proportional memory (PSS) and CPU usage of Tessera's processes."""
    processes = own_processes(team)
    before = sum(sum(each.cpu_times()[:4]) for each in processes)
    time.sleep(IDLE_SECONDS)
    share = (sum(sum(each.cpu_times()[:4]) for each in processes) - before) / IDLE_SECONDS
    memory = sum(each.memory_full_info().pss for each in processes) / MIB
    print(f"  {name:21} {len(processes)} processes, {memory:3.0f} MiB, {share:5.2%} of a core")


def main(rounds: int = 3) -> None:
    """Print all measurements, and the machine's load."""
    count_requests("claude", "codex")
    count_requests("codex", "claude")
    count_requests_for_changes("claude", "codex")
    count_requests_for_changes("codex", "claude")
    time_starts(rounds)
    print(f"  load average: {os.getloadavg()[0]:.1f}")
    print("after a kill (goal: queued within 10 s):")
    for victim in ("agent program", "worker", "supervisor"):
        time_recovery(victim)
    print("idle, beside Claude Code:")
    with Team() as team:
        team.start("claude")
        review(team, "codex", "Review my changes")
        print_idle_cost(team, "with the supervisor")
        until(lambda: not team.supervisor(), "the supervisor to exit")
        print_idle_cost(team, "after it has exited")
    print(f"load average: {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
