"""`tessera review`, and the review screen of `tessera top`."""
