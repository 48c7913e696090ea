"""`tessera team` and `tessera init`, which set a repository up for coding agents."""
