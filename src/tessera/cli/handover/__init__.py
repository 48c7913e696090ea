"""Commands for notes, questions and queue instructions."""
