"""Ask a reviewer agent for its verdict on a change."""
