"""Run coding agents on a git repository, one branch per task, and merge their work."""
