"""The SQLite storage engine."""
