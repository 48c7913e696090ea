"""The description of a task, which its author, its reviewer agent and a reviewing person all get.

`description.py` defines and renders it, and `reading.py` builds it from the store. Whatever defines a task
belongs there, and not in one of the prompts.

Why: docs/decisions/coding-agents.md#author-and-reviewer-get-one-description
"""
