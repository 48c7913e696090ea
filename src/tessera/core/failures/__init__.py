"""Summarize the error texts of failed tasks, and recognize those with the same cause."""
