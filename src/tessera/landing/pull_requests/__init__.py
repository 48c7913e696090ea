"""Merge agents' branches through pull requests on a forge.

Why: docs/decisions/coding-agents.md#pull-requests
"""
