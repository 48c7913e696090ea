"""Delete data after its retention period, keeping verifiable hashes of deleted tasks' results."""
