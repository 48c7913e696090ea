"""Read workflows for the web UI. A workflow is a set of tasks linked by parenthood or dependencies.

Why: docs/decisions/web-ui.md#workflows-are-computed-not-stored
"""
