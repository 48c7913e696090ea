"""Commands that verify, back up, export, migrate and prune a store."""
