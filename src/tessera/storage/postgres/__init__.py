"""The PostgreSQL storage engine. Many processes can share one database (docs/decisions/postgres.md)."""
