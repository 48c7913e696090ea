"""What an agent should know before it starts a task, for joined agents' claims and a team's prompts.

Why: docs/decisions/files-and-search.md#lessons-in-prompts
"""
