"""Choose ready tasks and lease them.

The public `claim` is in `queue/schedules`, which first enqueues the scheduled tasks that are due.
"""
