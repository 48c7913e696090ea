"""Terminal output for the `tessera retention` commands, which delete old data."""

from __future__ import annotations

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.text.safe_text import visible


@view
def _render_retention(response: models.Retention) -> Renderable:
    """Show a table of retention periods, and the number of receipts kept for removed tasks."""
    periods = (*response.terms, *response.transcript_terms)
    rows = ((period.what, period.name, _days(period.days), period.removed) for period in periods)
    table = text_layout.table(
        "what, name, kept for, removed",
        rows,
        none="No retention periods are set. Transcripts are kept for 30 days, everything else forever.",
    )
    if not response.receipts:
        return table
    summary = (
        f"The signed tree has {response.receipts:,} receipts of removed tasks. See `tessera retention root`."
    )
    return Group(table, Text(summary))


@view
def _render_term(response: models.Term) -> Renderable:
    """Show one retention period."""
    period = "forever" if response.days is None else f"for {_days(response.days)}"
    return Text(visible(f"{response.what} of {response.name} are kept {period}."))


@view
def _render_expired(response: models.Expired) -> Renderable:
    """Show how much existing data a retention period would remove."""
    oldest = "" if response.oldest_at is None else f" (oldest: {text_layout.moment(response.oldest_at)})"
    return Text(visible(f"{response.number:,} {response.what} of {response.name} would be removed{oldest}."))


@view
def _render_removed(response: models.Removed) -> Renderable:
    """Show how many items were removed."""
    return Text(f"{response.removed:,} removed.")


@view
def _render_removed_task(response: models.RemovedTaskView) -> Renderable:
    """Show a deleted task and the receipts (result hashes) that were kept for it."""
    rows = (
        (receipt.fencing_token, receipt.state, text_layout.moment(receipt.at), receipt.sha256, receipt.leaf)
        for receipt in response.receipts
    )
    head = f"Task {response.task_id} in queue {response.queue} was removed on {response.removed_on}."
    return Group(Text(visible(head)), text_layout.table("token, state, at, receipt, leaf", rows, none=""))


def _days(days: float | None) -> str:
    return "forever" if days is None else f"{days:g} days"
