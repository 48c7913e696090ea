"""Commands that show the state of a store, and alerts about it."""
