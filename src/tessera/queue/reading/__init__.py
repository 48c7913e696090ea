"""Read-only operations on queues, tasks, results and events."""
