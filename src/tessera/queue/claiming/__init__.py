"""Find the ready tasks that a claim may lease. The operation itself is in `queue/claim.py`."""
