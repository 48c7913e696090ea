"""Compare Tessera's worker with the workers of other queues: `python -m benchmarks.peers`."""
