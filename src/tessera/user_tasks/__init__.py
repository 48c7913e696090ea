"""The tasks that a user gave to a swarm, each combined with its retries, rework and merge tasks.

The swarm, the CLI and the web UI share these definitions. In names, "landing" means a merge task.

Why: docs/decisions/web-ui.md#the-swarm-board-reads-only-the-store
"""
