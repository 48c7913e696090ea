"""Requeue failed tasks. The failed task is kept, and a new task (its successor) replaces it in the
workflow.
"""
