"""Store results and exceptions as JSON, and restore them as they were."""
