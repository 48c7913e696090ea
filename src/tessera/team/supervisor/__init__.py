"""`tessera up` and `tessera down`: start, supervise and clean up after the processes of a team."""
