"""Answers for people: one view for each model. The module of its feature has it, and no other is loaded."""

from __future__ import annotations

from importlib import import_module
from typing import Final

import click

from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Shown

# The modules under `tessera.cli` that hold the views of each feature, in search order.
_VIEW_MODULES: Final = {
    "access": "access.views",
    "alerts": "monitoring.alert_views",
    "files": "data.file_views",
    "handover": "handover.views",
    "limits": "queues.limit_views",
    "lite": "lite.views",
    "queue": "tasks.views queues.views monitoring.views tasks.batch_views queues.limit_views handover.views",
    "recall": "data.recall_views",
    "records": "data.record_views",
    "retention": "maintenance.retention_views",
    "schedules": "queues.schedule_views",
    "triage": "tasks.search_views",
    "upkeep": "maintenance.views",
}
# What is told page by page, and what is read piece by piece.
_PAGES: Final = frozenset(
    (
        "Queues", "Keys", "Tasks", "TitledTasks", "Jobs", "Stores", "Records", "History", "Feeds", "Buckets",
        "Objects", "Versions", "Workspaces", "Claims", "FoundTasks", "Notes", "Questions", "Overview",
        "Alerts", "Schedules", "Limits",
    )
)  # fmt: skip
_PIECES: Final = frozenset(("NounText", "LeaseText"))


def show(answer: object) -> None:
    """Write an answer to standard output for a person to read; how to go on from a page of a list is told on
    standard error, for it is none of the list.
    """
    text_layout.write(view(answer))
    name, beyond = type(answer).__name__, getattr(answer, "next", None)
    if name in _PAGES and beyond is not None:
        click.echo(f"More: --after {beyond}", err=True)
    if name in _PIECES and beyond is not None:
        click.echo(f"More: --first {beyond}", err=True)


def view(answer: object) -> Shown:
    """How an answer looks."""
    for kind in type(answer).__mro__:
        package, _, module = kind.__module__.partition(".")
        if package != "tessera":
            continue
        feature, _, rest = module.partition(".")
        for views in (rest if feature == "cli" else _VIEW_MODULES[feature]).split():
            if found := import_module(f"tessera.cli.{views}").VIEWS.get(kind):
                shown: Shown = found(answer)
                return shown
    raise TypeError(f"no view for {type(answer).__name__}")
