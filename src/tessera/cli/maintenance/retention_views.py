"""Views of terms, and of what stays of removed tasks."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Shown, Text
from tessera.core.safe_text import visible


def retention(answer: models.Retention) -> Shown:
    """A line for each term, then the tree."""
    rows = ((one.what, one.name, _days(one.days), one.removed) for one in answer.terms)
    table = text_layout.table("what, name, kept, removed so far", rows, none="Everything is kept for good.")
    if not answer.receipts:
        return table
    told = f"{answer.receipts:,} receipts of removed tasks are in the signed tree: tessera retention root"
    return Group(table, Text(told))


def term(answer: models.Term) -> Shown:
    """One of them."""
    return Text(visible(f"{answer.what} of {answer.name} are kept {_days(answer.days)}."))


def expired(answer: models.Expired) -> Shown:
    """What a term would remove."""
    since = "" if answer.oldest_at is None else f", the oldest of {text_layout.moment(answer.oldest_at)}"
    return Text(visible(f"{answer.number:,} {answer.what} of {answer.name} would be removed{since}."))


def removed(answer: models.Removed) -> Shown:
    """How many."""
    return Text(f"{answer.removed:,} removed.")


def removed_task(answer: models.RemovedTaskView) -> Shown:
    """A line for each receipt."""
    rows = (
        (one.fencing_token, one.state, text_layout.moment(one.at), one.sha256, one.leaf)
        for one in answer.receipts
    )
    head = f"{answer.task_id} of {answer.queue} was removed by retention on {answer.removed_on}."
    return Group(Text(visible(head)), text_layout.table("token, state, at, receipt, leaf", rows, none=""))


def _days(days: float | None) -> str:
    return "for good" if days is None else f"{days:g} days"


VIEWS: Final[dict[type, Callable[[Any], Shown]]] = {
    models.Retention: retention,
    models.Term: term,
    models.Expired: expired,
    models.Removed: removed,
    models.RemovedTaskView: removed_task,
}
