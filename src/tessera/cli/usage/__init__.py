"""Synonyms, help pages and the next step after a mistake, for all commands."""
