"""One parser for each plan format. Parsers only read files, and never access the store."""
