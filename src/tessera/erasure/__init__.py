"""Permanently erase tasks, records, objects, blobs and queues at an administrator's request."""
