"""Commands for records, feeds, blobs, objects and search."""
