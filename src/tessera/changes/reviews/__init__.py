"""Code review diffs and verdicts, shared by the merge worker, the command line and the web UI.

Why: docs/decisions/swarm.md#a-review-is-a-question-about-one-commit
"""
