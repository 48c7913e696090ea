"""What the lander, the command line and the web UI share about a code review: its diff and its verdicts.

Why: docs/decisions/swarm.md#a-review-is-a-question-about-one-commit
"""
