"""Compare the cost of claims in an empty queue with their cost beside 100,000 tasks for another agent.

The cost is the number of steps of SQLite's virtual machine, so it does not depend on the machine's load.
"""

from __future__ import annotations

import sys
from typing import Any

from tessera.testing import World, temporary_store

OTHER_TASKS = 100_000
BATCH_TASKS = 500
TASK: dict[str, Any] = {"queue": "q", "kind": "k", "brief": {}}
# By case: the recipient of the task to claim, and the options of the claim.
CASES: dict[str, tuple[str | None, dict[str, Any]]] = {
    "no addresses": (None, {}),
    "one kind": (None, {"kinds": ["k"]}),
    "the sender of the others": (None, {"addresses": ["lead"]}),
    "a recipient": ("codex", {"addresses": ["codex-1", "codex"]}),
}


def claim_steps(other_tasks: int, *, is_limited: bool) -> dict[str, int]:
    """Return the steps of one successful and one empty claim, for each case."""
    with temporary_store(World()) as store:
        store.define_queue("q")
        if is_limited:
            store.define_limit("q", at_once=100)
        for _ in range(other_tasks // BATCH_TASKS):
            store.enqueue_batch([{**TASK, "sender": "lead", "recipient": "absent"}] * BATCH_TASKS)
        steps = 0

        def count() -> bool:
            nonlocal steps
            steps += 1
            return False

        transport: Any = store.door
        transport._engine._writer.connection.set_progress_handler(count, 1)
        costs = {}
        for case, (recipient, options) in CASES.items():
            store.enqueue(TASK, recipient=recipient)
            steps = 0
            assert store.claim("q", "w", **options) is not None
            assert store.claim("q", "w", **options) is None
            costs[case] = steps
        return costs


def main() -> None:
    """Print a table of the costs and their ratios."""
    sys.stdout.write("| Claim | Limits | Alone | Beside other tasks | Ratio |\n|---|---|---|---|---|\n")
    for is_limited in (False, True):
        beside = claim_steps(OTHER_TASKS, is_limited=is_limited)
        for case, alone in claim_steps(0, is_limited=is_limited).items():
            ratio = beside[case] / alone
            sys.stdout.write(f"| {case} | {is_limited} | {alone} | {beside[case]} | {ratio:.2f} |\n")


if __name__ == "__main__":
    main()
