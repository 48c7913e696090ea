"""Transcripts: the prompts, messages, commands and output of each attempt at a task.

Why: docs/decisions/swarm.md#transcripts
"""
