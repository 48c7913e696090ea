"""Compare Tessera with other queues: `python -m benchmarks.peers`."""
