"""Time a small change from `delegate` until it has landed, and the same steps by hand in a new worktree.

    python -m benchmarks.change REPOSITORY... [--work SECONDS] [--review SECONDS]

This works on clones, and runs their setup and check, by hand without a sandbox. The agent is a script that
appends a line, and the reviewer, if any, one that approves. Both sides have installed the dependencies once
before: Tessera in its verification, and the hand in a round that is not counted.

Tessera's own CPU time and git calls are measured separately, with no setup and with `true` as the check.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.change import copies, lead
from benchmarks.change.copies import Copy, Timing
from tessera.repository import config

BARE = """
[[agents]]
command = "true"
[landing]
check = "true"
strategy = "squash"
[review]
by_default = false
"""
SAMPLE_SECONDS = 0.2
Pair = tuple[Timing, Timing]  # through Tessera, and by hand


def compare(source: Path, directory: Path, options: argparse.Namespace) -> tuple[Pair, Pair]:
    """Return the timings of the first change, and the medians of the later ones."""
    ours, theirs = (Copy(source, directory / side / source.name, options.home) for side in ("team", "hand"))
    given = options.settings.glob(f"{source.name}.toml") if options.settings else ()
    settings = copies.settings_of(ours, next(iter(given), None))
    if options.review:
        settings = copies.with_reviewer(settings, options.review)
    team_config = config.parse(settings.encode(), ours.root / config.FILE)
    if not team_config.landing.parts:
        sys.exit(f"No check was detected in {source}. Give it settings with --settings.")
    edit = copies.edit_command(options.file, options.line)
    copies.by_hand(theirs, team_config, options.file, edit, 0)
    numbers = range(1, options.changes + 1)
    hands = [copies.by_hand(theirs, team_config, options.file, edit, number) for number in numbers]
    timings = []
    with lead.team(ours, settings, f"sleep {options.work}; {edit}") as team:
        for number in numbers:
            timing = team.change(number)
            timings.append(timing._replace(work=timing.work + options.review))
            time.sleep(options.pause)
    return (timings[0], median(hands)), (median(timings[1:]), median(hands))


def median(timings: list[Timing]) -> Timing:
    """Return the median of each field."""
    return Timing(*map(statistics.median, zip(*timings, strict=True)))


def print_own_share(source: Path, directory: Path, options: argparse.Namespace) -> None:
    """Print what a change costs if the project's commands cost nothing."""
    copy = Copy(source, directory / "bare" / source.name, options.home)
    log = lead.log_git_calls(copy)
    with lead.team(copy, BARE, "echo $number > change-$number.txt") as team:
        rows = []
        for number in range(options.changes):
            cpu = team.cpu_seconds()
            calls = log.stat().st_size
            timing = team.change(number)
            time.sleep(options.pause)
            rows.append((timing.landed, timing.wait, team.cpu_seconds() - cpu, log.stat().st_size - calls))
        for name, row in (("first", rows[0]), ("later", map(statistics.median, zip(*rows[1:], strict=True)))):
            text = "landed after {:.2f} s, agent waits {:.2f} s, CPU {:.2f} s, {:.0f} git calls"
            print(f"  own share, {name}: {text.format(*row)}", flush=True)
        if options.burst:
            print(
                f"  peak memory for {options.burst} changes: {peak_bytes(team, options.burst) / 1e6:.0f} MB"
            )


def peak_bytes(team: lead.Lead, changes: int) -> int:
    """Delegate changes together, and return the most memory that was seen until all have landed."""

    def land() -> None:
        for task_id in [team.delegate(1_000 + number) for number in range(changes)]:
            team.wait(task_id)

    peak = 0
    with ThreadPoolExecutor(1) as pool:
        landing = pool.submit(land)
        while not landing.done():
            peak = max(peak, team.memory_bytes())
            time.sleep(SAMPLE_SECONDS)
        landing.result()
    return peak


def print_ratios(name: str, pairs: list[Pair]) -> None:
    """Print the sums of several repositories' timings, and the longest wait."""
    ours, theirs = (Timing(*map(sum, zip(*side, strict=True))) for side in zip(*pairs, strict=True))
    net = ours.landed - ours.work
    hand = theirs.landed - theirs.work
    print(
        f"  {name}: {ours.landed:6.2f} s / {hand + ours.work:6.2f} s by hand ="
        f" {ours.landed / (hand + ours.work):.2f};  without the agents' time {net:6.2f} / {hand:6.2f} ="
        f" {net / hand:.2f};  agent waits {max(each.wait for each, _ in pairs):.2f} s",
        flush=True,
    )


def main() -> None:
    """Print each repository's figures, and their sums."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("repositories", nargs="+", type=lambda text: Path(text).resolve())
    parser.add_argument("--work", type=float, default=0, help="seconds for which the agent works")
    parser.add_argument("--review", type=float, default=0, help="seconds for a review; default: none")
    parser.add_argument("--changes", type=int, default=4, help="at least 2")
    parser.add_argument("--pause", type=float, default=1, help="seconds between two changes")
    parser.add_argument("--file", default="change.txt", help="the file to which a change appends")
    parser.add_argument("--line", default="Change {}", help="the line, with {} for the change's number")
    parser.add_argument("--settings", type=Path, help="a directory with NAME.toml, in place of swarm.toml")
    parser.add_argument("--home", type=Path, help="a spare home directory, with package managers' settings")
    parser.add_argument("--burst", type=int, default=0, help="also measure memory for this many changes")
    parser.add_argument("--only", choices=("ratios", "share"), help="measure only this part")
    options = parser.parse_args()
    results = []
    with TemporaryDirectory(prefix="change-") as temporary:
        options.home = (options.home or Path(temporary, "home")).resolve()
        options.home.mkdir(exist_ok=True)
        for index, source in enumerate(options.repositories):
            print(source.name, flush=True)
            directory = Path(temporary, str(index))
            if options.only != "share":
                results.append(compare(source, directory, options))
                for name, pair in zip(("first", "later"), results[-1], strict=True):
                    print_ratios(name, [pair])
            if options.only != "ratios":
                print_own_share(source, directory, options)
    if len(results) > 1:
        print("sum")
        for name, pairs in zip(("first", "later"), zip(*results, strict=True), strict=True):
            print_ratios(name, list(pairs))
    print(f"load average: {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main()
