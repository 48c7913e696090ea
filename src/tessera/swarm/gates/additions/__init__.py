"""Recognize changes that only add tests or cases.

Why: docs/decisions/swarm.md#added-tests-must-not-be-needed
"""
