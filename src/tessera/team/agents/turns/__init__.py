"""Watch an agent's turn, and decide how it ended."""
