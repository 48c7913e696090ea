"""Read API keys, and keep secrets out of displayed text."""
