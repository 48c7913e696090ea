"""Full-text search over records and objects (together called nouns), and reflex matching."""
