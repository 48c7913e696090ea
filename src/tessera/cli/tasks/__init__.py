"""Commands that enqueue, find, inspect, cancel and requeue tasks."""
