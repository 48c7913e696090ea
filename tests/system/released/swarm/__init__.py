"""A team that a release left half finished."""
