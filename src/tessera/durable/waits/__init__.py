"""Waits: the sleeps, questions and child tasks for which a task function can give up its lease."""
