"""Records (versioned JSON documents) and feeds (append-only streams of JSON documents)."""
