"""Patterns that the operations of several features share, such as pages and batches."""
