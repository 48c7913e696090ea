"""Maintain each sender's list of the tasks whose ending it has not read yet."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import SimpleNamespace

from tessera.core.task_addresses import SENDER
from tessera.core.text import label_text
from tessera.queue.limits.reservations import in_parts
from tessera.queue.state.transitions import NewTask
from tessera.storage.port import Transaction


def list_for_senders(tx: Transaction, new: Sequence[NewTask]) -> None:
    """List inserted tasks for their senders. A successor replaces the requeued task on its list."""
    senders = {task.task_id: sender for task in new if (sender := label_text.value_of(task.labels, SENDER))}
    if not senders:
        return
    successors = [task.task_id for task in new if task.requeued_from and task.task_id in senders]
    for part in in_parts(successors):
        tx.save_any("replace_sent_tasks", [SimpleNamespace(task_ids=part)])
    add_to_sent_lists(tx, senders)


def add_to_sent_lists(tx: Transaction, senders: Mapping[str, str]) -> None:
    """Put tasks on a list, unless they are on one. `senders` is keyed by task id."""
    for part in in_parts(list(senders.items())):
        tx.save_any("add_sent_tasks", [SimpleNamespace(rows=part)])


def remove_from_sent_lists(tx: Transaction, serials: Sequence[int]) -> None:
    """Take tasks off the lists that they are on."""
    for part in in_parts(serials):
        tx.save_any("remove_sent_tasks", [SimpleNamespace(serials=part)])
