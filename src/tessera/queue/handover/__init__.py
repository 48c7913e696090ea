"""Operations on the notes, instructions and questions that a worker receives with a task.

`queue/lifecycle/handover.py` collects them when the task is claimed.

Why: docs/decisions/leases-and-claims.md#handover-belongs-to-the-task
"""
