"""Commands for mail between agents."""
