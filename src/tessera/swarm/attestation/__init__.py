"""Provenance: a signed in-toto statement for each landing, and its verification from a clone.

Why: docs/decisions/swarm.md#provenance
"""
