"""Task search, failure grouping, bulk changes, and reports on workers and costs."""
