"""Queues, tasks and leases."""
