"""Remove the transcripts of tasks that ended longer ago than the retention period for transcripts."""

from __future__ import annotations

from tessera.core.canonical_json import json_text
from tessera.core.limits import REMOVED_TRANSCRIPTS_PAGE
from tessera.core.runtime import Runtime
from tessera.features.retention import sweeps
from tessera.features.retention.sweeps import Sweep
from tessera.features.retention.task_removal import expired_page
from tessera.storage.port import Transaction


def remove_transcripts(tx: Transaction, runtime: Runtime, sweep: Sweep) -> int:
    """Delete a batch of one queue's expired transcripts.

    Return the number of tasks whose transcripts were deleted.
    """
    page, place, is_finished = expired_page(tx, sweep)
    candidates = json_text([task.serial for task in page])
    serials = [row.value for row in tx.all("tasks_with_transcripts", serials=candidates)] if page else []
    if len(serials) > REMOVED_TRANSCRIPTS_PAGE:
        serials = serials[:REMOVED_TRANSCRIPTS_PAGE]
        place, is_finished = str(serials[-1]), False
    runtime.reach("remove_transcripts.read")

    if serials:
        tx.write("remove_transcripts", serials=json_text(serials))
        sweeps.log_removal(tx, sweep, len(serials))
    sweeps.save_progress(tx, sweep, place, len(serials), is_finished=is_finished)
    runtime.reach("remove_transcripts.written")
    return len(serials)
