"""Runs groups of tests concurrently, for `make test`, `make test-slow` and `make quick`."""
