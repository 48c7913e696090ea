"""The storage layer: the interfaces that operations use, the SQL catalogue, and the database engines."""
