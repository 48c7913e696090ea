"""removed_task: what stays of a task that retention has removed, with its proof."""

from __future__ import annotations

from msgspec.structs import replace

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import NotFound
from tessera.core.states import STATES
from tessera.core.timestamps import rfc3339
from tessera.queue import removed_tasks
from tessera.queue.rows import RemovedTask
from tessera.retention import merkle, receipt_log
from tessera.retention.models import KeptReceipt, RemovedRef, RemovedTaskView
from tessera.retention.receipt_log import Nodes
from tessera.retention.rows import ReceiptLog
from tessera.storage.port import Transaction


def removed_task(tx: Transaction, runtime: Runtime, caller: Caller, ask: RemovedRef) -> RemovedTaskView:
    """The receipts of a removed task, and for each the way to the signed root. Anybody can check it offline:
    `tessera retention verifier` prints a program of one file for that.
    """
    rows: list[RemovedTask] = removed_tasks.of_tasks(tx, [ask.task_id]).get(ask.task_id, [])
    if not rows or not grants.sees_workspace(caller, rows[-1].workspace_id):
        raise NotFound("no such task was removed by retention")
    grants.covers_queue(caller, rows[-1].queue_name)
    log: ReceiptLog = tx.one("receipt_log")
    nodes = Nodes(tx, log.size)
    if ask.size is not None:
        if ask.size > log.size:
            raise NotFound(
                f"size: the tree has {log.size} leaves: that root is of another store, or a later one"
            )
        rows = [row for row in rows if row.leaf < ask.size]
        if not rows:
            raise NotFound("size: the task was removed after that root was signed: take a later one")
        peaks = b"".join(nodes.node(*peak) for peak in merkle.peaks_of(ask.size))
        log = replace(log, size=ask.size, peaks=peaks)
    root, key = receipt_log.root_of(tx, log)
    return RemovedTaskView(
        task_id=ask.task_id,
        queue=rows[-1].queue_name,
        kind=rows[-1].kind,
        removed_on=removed_tasks.day_text(rows[-1].removed_on),
        receipts=[
            KeptReceipt(
                fencing_token=row.fencing_token,
                state=STATES[row.state],
                at=rfc3339(row.at),
                sha256=None if row.sha256 is None else row.sha256.hex(),
                leaf=row.leaf,
                proof=[one.hex() for one in merkle.proof(row.leaf, log.size, nodes.node)],
            )
            for row in rows
        ],
        size=log.size,
        signed_root=root,
        public_key=key,
    )
