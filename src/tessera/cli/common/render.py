"""Print results as human-readable text.

Each result type has a view, which is a function that renders it. View modules are imported on demand.
"""

from __future__ import annotations

from importlib import import_module
from typing import Final

import click

from tessera.cli.common import text_layout

# The modules under `tessera.cli` that hold the views of each feature, in search order.
_VIEW_MODULES: Final = {
    "access": "access",
    "alerts": "monitoring.alert_views",
    "claims": "lite.claims lite.define",
    "files": "data.files",
    "handover": "handover",
    "limits": "queues.limits",
    "maintenance": "maintenance.commands",
    "queue": "tasks.views queues.commands monitoring.views tasks.batches queues.limits handover",
    "recall": "data.search",
    "records": "data.records data.feeds",
    "retention": "maintenance.retention",
    "schedules": "queues.schedules",
    "search": "data.search",
    "statistics": "monitoring.statistics",
    "steps": "tasks.steps",
    "triage": "tasks.search",
    "waits": "tasks.steps",
}
# Models that are paginated with `--after`, and those that are read in chunks with `--first`.
_PAGES: Final = frozenset(
    (
        "Queues", "Keys", "Tasks", "TitledTasks", "Jobs", "Stores", "Records", "History", "Feeds", "Buckets",
        "Objects", "Versions", "Workspaces", "Claims", "FoundTasks", "Notes", "Questions", "Overview",
        "Alerts", "Schedules", "Limits", "Budgets", "WorkflowWaits",
    )
)  # fmt: skip
_CHUNKED: Final = frozenset(("NounText", "LeaseText"))


def show(result: object) -> None:
    """Print a result on standard output. The cursor for the next page goes to standard error."""
    text_layout.write(view(result))
    name = type(result).__name__
    cursor = getattr(result, "next", None)
    if name in _PAGES and cursor is not None:
        click.echo(f"More: --after {cursor}", err=True)
    if name == "ChildResults" and getattr(result, "more", False):
        click.echo(f"More: --after {getattr(result, 'cursor', 0)}", err=True)
    if name in _CHUNKED and cursor is not None:
        click.echo(f"More: --first {cursor}", err=True)


def view(result: object) -> text_layout.Renderable:
    """Render a result with the view function registered for its type.

    Raise `TypeError` if the type has no view function.
    """
    for result_type in type(result).__mro__:
        package, _, module = result_type.__module__.partition(".")
        if package != "tessera":
            continue
        area, _, rest = module.partition(".")
        feature = module.split(".")[-2]
        # A type that a command defines has its view in the same module, unless the table names another.
        candidates = _VIEW_MODULES.get(module, rest) if area == "cli" else _VIEW_MODULES[feature]
        for view_module in candidates.split():
            import_module(f"tessera.cli.{view_module}")  # registers the module's views
            if result_type in text_layout.VIEWS:
                return text_layout.VIEWS[result_type](result)
    raise TypeError(
        f"cannot print the result: no @view function is registered for the type {type(result).__name__}"
    )
