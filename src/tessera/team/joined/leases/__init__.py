"""Keep an agent's leases for as long as it works on their tasks."""
