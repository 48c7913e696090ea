"""What the operations share: check a lease, process expired ones, and fail or end a task."""
