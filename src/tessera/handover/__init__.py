"""Operations on the context that passes between workers: notes, instructions and questions.

`tessera.queue.handover` assembles this context for a lease.

Why: docs/decisions/leases-and-claims.md#handover-belongs-to-the-task
"""
