"""Stop agents from claiming tasks."""
