"""The pages that show the state of queues and workers, and their costs."""
