"""The web UI: the public status board, the question inbox, the admin pages and the API reference.

Why: docs/decisions/web-ui.md
"""
