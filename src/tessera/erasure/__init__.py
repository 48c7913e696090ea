"""Erasure on request: of tasks, records, objects, blobs and queues."""
