"""Tasks that an application enqueues in its own PostgreSQL transaction."""
