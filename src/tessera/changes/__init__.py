"""Present each task that a user gave to a team as one unit, together with its follow-up tasks.

Follow-up tasks retry the work, merge the agent's branch (a "landing"), or have the agent make requested
changes ("rework"). The team, the CLI and the web UI all use this package.

Why: docs/decisions/web-ui.md#the-team-board-reads-only-the-store
"""
