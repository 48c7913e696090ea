"""Synonyms, hints and help pages for all commands. A valid command line imports none of this."""
