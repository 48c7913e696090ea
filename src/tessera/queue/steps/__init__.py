"""Durable steps: the results that a task records as it runs, so that a later attempt can replay them.

Why: docs/decisions/durable.md
"""
