"""The scripts behind every published performance figure. Run one with `python -m benchmarks.NAME`."""
