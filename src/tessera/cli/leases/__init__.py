"""Commands that a worker runs while it holds a lease."""
