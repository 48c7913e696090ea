"""What happens to each table in erasure, retention, an export, an import and a retry."""
