"""Read the plans that people already have, and turn them into tasks with dependencies."""
