"""End tasks, and apply the consequences to their relatives."""
