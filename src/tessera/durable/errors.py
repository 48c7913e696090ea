"""Exceptions that are raised inside durable task functions."""

from __future__ import annotations

from tessera.worker.outcomes import Failed


class CodeChanged(Failed):
    """A replayed task function's steps do not match those recorded by an earlier attempt.

    The task fails without a retry.
    """

    def __init__(self, task_id: str, difference: str) -> None:
        super().__init__(
            f"{difference}. Either the code has changed, or it uses the time, randomness or external data "
            f"outside a step. Restore the code and run `tessera retry {task_id}`, or discard the recorded "
            f"steps with `tessera retry {task_id} --from-scratch`. To run only the steps that differ, "
            "declare the task with rerun_changed=True.",
            retry=False,
        )


class ApprovalTimeout(TimeoutError):
    """An approval was not answered within its `timeout`."""
