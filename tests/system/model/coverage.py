"""The situations that the histories must reach, and the operations that the model covers."""

from __future__ import annotations

from tests.system.model.spec import OPERATIONS

# The runner imports through `import_lines`, which calls this operation.
MODELLED = {*OPERATIONS, "import_entries"}

# Situations in which features interact. Each name is counted by a `model.reach` call.
WORKFLOW = (
    "a requeued task receives dependency outputs",
    "a requeued parent receives its children",
    "a requeued child replaces a failed one",
    "a requeued dependency replaces a failed one",
    "a parent receives a requeued child",
    "a parent and its child are requeued together",
    "a requeued task regains a key that another task had",
    "a cancellation is undone",
    "a lock holds a task back",
    "a reservation holds a task back",
    "retention keeps a needed task",
    "retention keeps the successor of a needed dead task",
    "retention keeps the notes of a task that was requeued twice",
    "retention removes a family",
    "retention removes a lineage",
    "an export has instructions",
    "an export has 8 records",
    "an export has a record without version 1",
    "an export has records and several resource groups",
    "an export has removed tasks",
    "an export has an unfinished successor",
    "a restore has a lineage",
    "a requeued task receives steps with blobs",
    "retention removes steps with blobs",
    "an export has inherited steps",
    "a stream continues after a requeue",
    "a message wakes a task",
    "a requeued task receives a message",
    "a child spends its parent's budget",
    "an answer wakes a task that waits for budget",
    "an export has a task that waits for a message or for budget",
)
# Further situations that the larger run on SQLite must reach.
OTHER = (
    "a requeued task receives resume inputs",
    "a downstream failure is requeued",
    "a requeued task holds its unique key",
    "a lease expires",
    "a park times out",
    "a deadline cancels a task",
    "a claim is replayed",
    "a split exceeds the maximum depth",
    "a cancelled job fails its task",
    "a damaged brief ends its task",
    "a resumed task waits for a requeued one",
    "a parent is requeued from scratch",
    "a task with steps is requeued from scratch",
    "a step is recorded twice",
    "a requeue is refused because the unique key is taken",
    "a requeue is refused because retention removed an input",
    "a requeue is undone",
    "an edit is undone",
    "a task with resources moves to another queue",
    "a concurrency limit holds a task back",
    "a rate limit holds a task back",
    "a pause holds a task back",
    "a schedule misses slots",
    "a schedule overlaps a requeued task",
    *(f"a schedule overlaps with {overlap}" for overlap in ("wait", "skip", "cancel", "allow")),
    "retention removes an output",
    "retention removes events",
    "the id of a removed task is enqueued",
    "a submit of a removed task is replayed",
    "an export has removed outputs",
    "an export has model jobs",
    "an import is interrupted",
    "a restore ends leases",
)
