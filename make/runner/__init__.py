"""Runs groups of tests concurrently, for `make quick` and the targets in `targets.py`."""
