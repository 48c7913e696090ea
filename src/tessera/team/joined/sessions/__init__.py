"""Who an agent is, what it is doing, and how to wake it."""
