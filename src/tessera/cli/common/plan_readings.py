"""Ask the user how to interpret a plan file that can be read in more than one way.

A plan is a file that lists tasks, such as a Markdown checklist. A reading is one interpretation of it.
"""

from __future__ import annotations

import sys
from collections.abc import Callable

import click

from tessera.plans import doubts
from tessera.plans.model import Item, Plan


def settled(plan: Plan, stored: Callable[[], set[Item]]) -> Plan:
    """Return the plan, or the reading that the user chooses. Without a terminal, ambiguity is an error."""
    chosen = doubts.settled(plan, _choose if sys.stdin.isatty() and sys.stderr.isatty() else None, stored)
    if chosen is not plan:
        click.echo(f"To skip this question next time, pass {doubts.flag(chosen)}", err=True)
    return chosen


def _choose(text: str, count: int) -> int:
    click.echo(text, err=True)
    return int(click.prompt("Reading (Ctrl-C stops)", type=click.IntRange(1, count), err=True))
