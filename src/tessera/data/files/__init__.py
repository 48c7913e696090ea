"""File storage: blobs addressed by hash, and versioned objects in buckets."""
