"""Questions, answers and notes from before their meaning was stored as data."""
