"""Start, supervise and clean up after the processes of `tessera up`."""
