"""A swarm that a release left half finished."""
