"""Requeue failed tasks. A failed task is kept, and a new task (its successor) takes its place."""
