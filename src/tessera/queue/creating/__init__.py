"""Create tasks, by enqueueing them or by splitting a leased task."""
