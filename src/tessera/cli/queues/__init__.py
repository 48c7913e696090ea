"""Commands for queues, their limits and their schedules."""
