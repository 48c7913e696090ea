"""The database of wake-up prompts and endpoints, and the operations on it."""
