"""The `removed_task` operation, which returns the result hashes kept for a deleted task.

Each hash (receipt) comes with a Merkle inclusion proof, which shows that it has not changed.
"""

from __future__ import annotations

from msgspec.structs import replace

from tessera.access.grants import Caller, require_queue_access
from tessera.core.errors import NotFound
from tessera.core.runtime import Runtime
from tessera.core.states import STATES
from tessera.core.times.timestamps import rfc3339
from tessera.queue.state import removed_tasks
from tessera.retention import merkle, receipt_log
from tessera.retention.models import KeptReceipt, RemovedRef, RemovedTaskView
from tessera.retention.receipt_log import _NodeReader
from tessera.retention.rows import ReceiptLog
from tessera.storage.port import Transaction


def removed_task(tx: Transaction, runtime: Runtime, caller: Caller, request: RemovedRef) -> RemovedTaskView:
    """Return the receipts of a task that retention has removed.

    Each receipt comes with a Merkle proof that it has not changed. Anyone can check the proofs offline with
    the script that `tessera retention verifier` prints.
    """
    rows = removed_tasks.visible(tx, caller, request.task_id)
    if not rows:
        raise NotFound(
            "cannot create a proof: proofs exist only for tasks that retention has removed; check the task id"
        )
    require_queue_access(caller, rows[-1].queue_name)
    log: ReceiptLog = tx.one("receipt_log")
    nodes = _NodeReader(tx, log.size)
    if request.size is not None:
        if request.size > log.size:
            raise NotFound(
                f"size: exceeds the {log.size} entries in this store's log of removed tasks. Check that "
                "this is the right store and not an old copy, or omit `size` (`--root` on the command line)"
            )
        rows = [row for row in rows if row.leaf < request.size]
        if not rows:
            raise NotFound(
                "size: you asked for a proof from an earlier version of the log of removed tasks, but this "
                "task was removed later. To use the current log, omit `size` (`--root` on the command line)"
            )
        peaks = b"".join(nodes.node(*peak) for peak in merkle.peaks_of(request.size))
        log = replace(log, size=request.size, peaks=peaks)
    root, key = receipt_log.sign_root(tx, log)
    return RemovedTaskView(
        task_id=request.task_id,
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
                proof=[digest.hex() for digest in merkle.proof(row.leaf, log.size, nodes.node)],
            )
            for row in rows
        ],
        size=log.size,
        signed_root=root,
        public_key=key,
    )
