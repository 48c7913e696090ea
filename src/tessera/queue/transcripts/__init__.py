"""Transcripts: the prompts, messages, commands and output of each attempt at a task.

An attempt's entries are numbered. Numbers that are already stored are skipped, so an append is safe to retry.

Why: docs/decisions/coding-agents.md#transcripts
"""
