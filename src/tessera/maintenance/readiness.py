"""Checks that this version's statements work on a store."""

from __future__ import annotations

from tessera.access.grants import Caller
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.storage.port import Transaction


def check_tables(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> None:
    """Query the tables that workers need, and fail as their requests would. The queries match no row."""
    tx.all("key_hashed", key_sha256="")
    tx.all("queue_named", name="")
    tx.all("task_named", task_id="")
    tx.all("brief_of", serial=0)
    tx.all("results_of", serial=0)
    tx.all("steps_between", serial=0, after=0, last=0)
