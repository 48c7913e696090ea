"""Model jobs: the LLM calls that a worker makes while it holds a lease."""
