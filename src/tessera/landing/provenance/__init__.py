"""Sign a provenance record (an in-toto statement) for each merge, and verify it from a clone.

Why: docs/decisions/swarm.md#provenance
"""
