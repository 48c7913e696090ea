"""Find a store, from its URL or from the current directory."""
