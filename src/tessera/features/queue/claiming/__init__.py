"""Choose ready tasks and lease them.

The public `claim` is in `features/schedules`, which first enqueues the scheduled tasks that are due.
"""
