"""Code review diffs and verdicts, shared by the merge worker, the command line and the web UI.

Why: docs/decisions/coding-agents.md#a-review-is-a-question-about-one-commit
"""
