"""The routes that are not JSON operations: files, event streams, metrics and probes."""
