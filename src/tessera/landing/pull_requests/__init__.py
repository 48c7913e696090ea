"""Merge agents' branches through pull requests on a forge.

Why: docs/decisions/swarm.md#pull-requests
"""
