"""Sign a provenance record (an in-toto statement) for each merge, and verify it from a clone.

Why: docs/decisions/coding-agents.md#provenance
"""
