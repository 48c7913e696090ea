"""A task's stored state: its row, input, result and events, and the transitions between states."""
