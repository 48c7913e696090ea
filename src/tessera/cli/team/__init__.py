"""`tessera team`, the set-up with which a lead starts agents."""
