"""Teams whose started agents a release left in the middle of their work."""
