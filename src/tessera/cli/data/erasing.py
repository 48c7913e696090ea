"""The options, preview, confirmation and report of the commands that erase stored data.

Erasing removes every version permanently. A purge then rewrites a SQLite file, so that no copy remains in its
free pages.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera import models

_QUEUE_CONTENTS = ("notes", "instructions", "limits", "budgets", "retention_periods", "dead_ends")

flags = options.combined(
    click.option("--dry-run", is_flag=True, help="Show what would be erased, without changing anything."),
    click.option("--yes", is_flag=True, help="Skip the confirmation prompt. Required without a terminal."),
    click.option(
        "--no-purge", is_flag=True, help="Leave rewriting a SQLite file to a later `tessera purge`."
    ),
)
keys = options.combined(
    click.argument("key", required=False),
    click.option("--prefix", metavar="TEXT", help="Erase every key that starts with this text."),
    click.option("--all", "all_keys", is_flag=True, help="Erase every key."),
)


def selection(key: str | None, prefix: str | None, all_keys: bool) -> dict[str, Any]:
    """Return the arguments that select records or objects, or raise a usage error."""
    if sum(map(bool, (key, prefix, all_keys))) != 1:
        raise click.UsageError("Specify exactly one of KEY, --prefix and --all.")
    return {"key": key, "prefix": prefix, "all_keys": all_keys}


def run(
    emit: Any,
    erase: Callable[..., Any],
    describe: Callable[[Any], str],
    *,
    dry_run: bool,
    yes: bool,
    no_purge: bool,
) -> None:
    """Preview an erasure, ask for confirmation, and run it. `describe` names what a response covers."""
    from tessera.cli.common.byte_streams import progress

    if dry_run:
        preview = erase(dry_run=True)
        options.report(emit, preview, f"Would erase {describe(preview)}")
        return
    if not yes:
        click.echo(f"This will erase {describe(erase(dry_run=True))}", err=True)
        if not sys.stdin.isatty():
            raise click.UsageError("Cannot ask for confirmation without a terminal. Add --yes.")
        click.confirm("It cannot be undone. Continue?", abort=True, err=True)
    with progress() as on_progress:
        response = erase(purge=not no_purge, progress=on_progress)
    options.report(emit, response, f"Erased {describe(response)}")
    if response.warning:
        click.echo(response.warning, err=True)


def describe_keys(noun: str, response: models.ErasedKeys) -> str:
    """Describe erased records or objects."""
    if not response.versions:
        return f"nothing: no {noun} matches. Unless you have erased it already, check the name and the key."
    summary = f"{_counted(response.erased, noun)} with {_counted(response.versions, 'version')}."
    return summary + _listed("This content stays, because other objects or blobs have it:", response.shared)


def describe_blob(response: models.ErasedBlob) -> str:
    """Describe an erased blob."""
    summary = "the standalone blob." if response.existed else "nothing: the blob does not exist."
    objects = _listed("The content stays until these objects are erased:", response.objects)
    tasks = _listed("The content stays until these tasks are erased:", response.tasks)
    return summary + objects + tasks


def describe_queue(name: str, response: models.RemovedQueue) -> str:
    """Describe a removed queue."""
    if not response.existed:
        return f"nothing: queue {name} does not exist."
    shown = [kind for kind in _QUEUE_CONTENTS if kind in response.contents]
    contents = [f"{kind.replace('_', ' ')}: {response.contents[kind]:,}" for kind in shown]
    workers = "\nWorkers that still serve it will exit." if "workers" in response.contents else ""
    return f"queue {name}." + _listed("That includes:", contents) + workers


def _counted(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def _listed(heading: str, items: list[str]) -> str:
    return "\n  ".join([f"\n{heading}", *items]) if items else ""
