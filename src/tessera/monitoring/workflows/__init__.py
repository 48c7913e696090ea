"""Read workflows and jobs. A workflow is a set of tasks linked by parenthood, dependencies or delegation.

Why: docs/decisions/web-ui.md#workflows-are-computed-not-stored
"""
