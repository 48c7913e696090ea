"""Worker processes on one PostgreSQL server."""
